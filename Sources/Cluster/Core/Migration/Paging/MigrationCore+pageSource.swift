package import NIOCore

/// The source's side of a paged transfer, which is the `paging` phase of an `OutgoingMigration`.
extension MigrationCore {
    /// Decides whether a session's queue is sent inline instead of in pages. If so, the queue counts towards
    /// `inlineBytesMax` until the migration ends.
    package mutating func admitsInline(_ key: ClaimKey, queuedBytes: Int) -> Bool {
        guard queuedBytes >= self.settings.paging.queueBytesMin else { return true }
        var total: Int = queuedBytes
        for outgoing in self.outgoing.values where outgoing.key.destination == key.destination {
            total += outgoing.inlineBytes
        }
        guard total < self.settings.paging.inlineBytesMax else { return false }
        self.outgoing[key]?.inlineBytes = queuedBytes
        return true
    }

    /// Whether a queue is so large that a promoted replica and its host should not both store all of it.
    /// Deleting it page by page takes much of the migration's time, so that is done only if the disk might fill up.
    ///
    /// - Parameter freeBytes: nil if the free space is unknown.
    package func releasesPages(queuedBytes: Int, freeBytes: Int?) -> Bool {
        let paging = self.settings.paging
        guard let freeBytes else { return queuedBytes >= paging.releaseBytesMin }
        return freeBytes / paging.ampleSpaceFactor < queuedBytes
    }

    /// The broker has found the session, and its queue moves in pages.
    package mutating func onFencedForPaging(_ key: ClaimKey, epoch: UInt64, now: NIODeadline) -> [Action] {
        guard let outgoing = self.outgoing[key], outgoing.isFencing else { return [] }
        self.offers?.withdraw(outgoing.claim.clientID, now: now)
        self.outgoing[key]?.beginPaging(epoch: epoch)
        guard !outgoing.isCancelled else { return self.cancel(key, now: now) }
        guard !outgoing.holdsCleanStart else { return self.preempt(key, now: now) }
        self.outgoing[key]?.deadline = now + self.settings.sourceTimeout
        self.startPagingTimer(now: now)
        // The empty first part makes the destination wait while the head is read from storage.
        let first: MigrationMessage = .paging(claim: key.number, .head(epoch: epoch, isLast: false, ByteBuffer()))
        let actions: [Action] = [.send(first, to: key.destination), .paging(.readHead(key))]
        return actions + self.reportProgress(of: outgoing.claim.clientID, now: now)
    }

    package func onHeadRead(_ key: ClaimKey, _ head: ByteBuffer) -> [Action] {
        guard let epoch = self.outgoing[key]?.paging?.epoch else { return [] }
        return Self.sendParts(of: head, key) { .head(epoch: epoch, isLast: $1, $0) }
    }

    package mutating func onPageRead(_ key: ClaimKey, _ page: ByteBuffer, through: UInt64, isCaughtUp: Bool) -> [Action]
    {
        guard self.outgoing[key]?.paging != nil else { return [] }
        self.outgoing[key]?.addPendingReads(-1)
        return Self.sendParts(of: page, key) { .page(through: through, isLast: $1, isCaughtUp: isCaughtUp, $0) }
    }

    /// Cancels paging because the client has connected to this node. The client is served at once, since a client that
    /// tries each node in turn would otherwise never catch up with its queue. Paging for a merge is not cancelled,
    /// because the merge would only start again in the other direction.
    package mutating func onLocalClaim(_ key: ClaimKey, now: NIODeadline) -> [Action] {
        self.outgoing[key]?.claim.isMerge == false ? self.preempt(key, now: now) : []
    }

    /// Cancels paging in favor of a later connection.
    mutating func preempt(_ key: ClaimKey, now: NIODeadline) -> [Action] {
        guard let outgoing = self.outgoing[key], outgoing.paging != nil else { return [] }
        let refusal: MigrationMessage = .response(claim: key.number, .refused, epoch: outgoing.claim.epoch)
        return [Action.send(refusal, to: key.destination)] + self.cancel(key, now: now)
    }

    mutating func onPull(_ key: ClaimKey, bytes: Int, safeThrough: UInt64, now: NIODeadline) -> [Action] {
        guard let paging = self.outgoing[key]?.paging else { return [Self.takenBack(key)] }
        // The session state omits every page that was read, so no read may be pending when the last pull, of 0 bytes,
        // arrives.
        let pendingMax: Int = bytes == 0 ? 0 : PagePuller.pullsPerSourceMax - 1
        guard paging.pendingReads <= pendingMax else { return [Self.takenBack(key)] + self.cancel(key, now: now) }
        self.outgoing[key]?.deadline = now + self.settings.sourceTimeout
        guard bytes > 0 else { return [.paging(.resume(key))] }
        self.outgoing[key]?.addPendingReads(1)
        return [.paging(.readPage(key, bytes: bytes, safeThrough: safeThrough))]
    }

    mutating func onKeepAlive(_ key: ClaimKey, now: NIODeadline) -> [Action] {
        guard let outgoing = self.outgoing[key] else { return [Self.takenBack(key)] }
        if outgoing.paging != nil { self.outgoing[key]?.deadline = now + self.settings.sourceTimeout }
        return []
    }

    private static func takenBack(_ key: ClaimKey) -> Action {
        .send(.response(claim: key.number, .none, epoch: 1), to: key.destination)
    }

    private static func sendParts(
        of bytes: ByteBuffer,
        _ key: ClaimKey,
        message: (_ part: ByteBuffer, _ isLast: Bool) -> PageMessage
    ) -> [Action] {
        let parts: [ByteBuffer] = MigrationMessage.parts(of: bytes)
        return parts.indices.map { (index: Int) -> Action in
            .send(.paging(claim: key.number, message(parts[index], index == parts.count - 1)), to: key.destination)
        }
    }
}
