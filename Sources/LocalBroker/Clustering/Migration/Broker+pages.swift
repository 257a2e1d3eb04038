package import NIOCore

extension SessionClaim {
    /// Whether a CONNECT caused the claim, rather than an adoption or a merge.
    package var hasClient: Bool { self.connection != nil }
}

/// Receiving a queue in pages, before the rest of its session migrates.
///
/// For the link loop only. Calls take effect in order, and each callback runs exactly once, later, on the link loop. If
/// pages are open at `finish`, the first arrived session must be the one that they belong to.
extension Broker {
    /// - Parameters:
    ///   - head: the result of `DepartingSession.head`.
    ///   - shift: how far this node's clock for message expiry is ahead of the source's.
    ///   - requiresClient: whether to fail if the claim's client has closed its connection.
    ///   - done: gets false if the head is malformed or the queue is no longer wanted.
    package func openPages(
        _ claim: SessionClaim,
        head: ByteBuffer,
        shift: Int64,
        requiresClient: Bool = false,
        done: @escaping (Bool) -> Void
    ) {
        let respond: @Sendable (Bool) -> Void = self.returningToLinkLoop(done)
        self.withTarget(of: claim) { shard, session in
            let isAbandoned: Bool = requiresClient && claim.connection?.value.isOpen == false
            guard let session, session.acceptsPages, session.occasional.sink == nil, !isAbandoned,
                let decoded = QueueHead.decode(
                    head,
                    for: claim.target,
                    nowMilliseconds: shard.nowMilliseconds,
                    shift: shift
                )
            else { return respond(false) }
            // The journal submits nothing while it waits for an arriving session.
            shard.journal.onArrivalStored(session)
            session.occasional.sink = PageSink(decoded, for: session, claim: claim, shard: shard)
            respond(true)
        }
    }

    /// - Parameter done: called when the page is stored and replicated, with the argument for
    ///   `DepartingSession.release`. It gets nil if the transfer has failed; the migration must then be cancelled.
    package func addPage(
        _ claim: SessionClaim,
        page: ByteBuffer,
        through: UInt64,
        shift: Int64,
        done: @escaping (_ safeThrough: UInt64?) -> Void
    ) {
        let respond: @Sendable (UInt64?) -> Void = self.returningToLinkLoop(done)
        self.withTarget(of: claim) { _, session in
            guard let sink = session?.occasional.sink else { return respond(nil) }
            sink.add(page, through: through, shift: shift, done: respond)
        }
    }

    /// Ends an interrupted transfer of pages, if there is one. The claim can then open another transfer, unless the
    /// pages were for a new session and the source has already deleted some of their messages. In that case `finish`
    /// keeps the pages as an offline session and refuses the client.
    package func dropPages(_ claim: SessionClaim) {
        self.withTarget(of: claim) { _, session in session?.occasional.sink?.drop() }
    }

    /// Calls `body` on the claiming shard. The session is nil if it has ended.
    private func withTarget(of claim: SessionClaim, _ body: @escaping @Sendable (Shard, Session?) -> Void) {
        let run: @Sendable (Shard) -> Void = { shard in
            let session: Session? = shard.sessions[slot: claim.target.slot]
            body(shard, session?.clientID == ClientID(text: claim.clientID) ? session : nil)
        }
        let index: Int = Int(claim.target.shard)
        // Run directly on the link shard. `finish` bypasses that shard's mailbox, and would overtake a posted call.
        guard index == Shard.linkShard else { return self.shared.mailboxes[index].post(.command(run)) }
        self.linkShard.beginTick()
        run(self.linkShard)
    }

    private func returningToLinkLoop<Value: Sendable>(_ done: @escaping (Value) -> Void) -> @Sendable (Value) -> Void {
        let bound: NIOLoopBound<(Value) -> Void> = NIOLoopBound(done, eventLoop: self.linkLoop)
        let mailbox: ShardMailbox = self.shared.mailboxes[Shard.linkShard]
        return { value in mailbox.post(.command { _ in bound.value(value) }) }
    }
}
