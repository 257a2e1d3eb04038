import NIOCore
import Protocol
import Synchronization

/// What became of one retained message or session of an import.
package enum ImportOutcome: Equatable, Sendable {
    case imported
    /// The topic already has a retained message, or the client a session. It was left unchanged.
    case exists
    case refused(String)
}

extension Broker {
    /// An import counts as a minute old, so that it loses against whatever clients do on other nodes meanwhile.
    private var importTime: UInt64 { max(self.shared.wallClock(), 120_000) - 60_000 }

    /// The size of the largest queue that `importSessions` accepts.
    package var queuedBytesMax: Int { self.shared.current.withLock { $0.maximumQueuedBytes } }

    /// Publishes retained messages for the topics that have none, and waits until they are stored.
    ///
    /// - Throws: if the node cannot take more. Some of the messages may have been imported.
    package func importRetained(_ items: [RetainedItem], isDryRun: Bool) async throws(BrokerRefusal) -> [ImportOutcome]
    {
        guard self.allowsRetained else { return items.map { _ in .refused("retained messages are disabled") } }
        let encoder: LocalEncoder = self.shared.localEncoder
        let latest: UInt64 = self.importTime
        var records = ByteBuffer()
        let outcomes: [ImportOutcome] = items.map { item in
            var outcome: ImportOutcome = .imported
            let refusal: BrokerRefusal? = encoder.withView(of: item.message) { message in
                let old: RetainedEntry? = self.shared.retained.entry(topic: message.topic)
                guard old?.isTombstone != false || old?.isExpired(nowMilliseconds: self.shared.nowMilliseconds) == true
                else {
                    outcome = .exists
                    return
                }
                var stamp = HybridTimestamp(milliseconds: min(max(item.time, 1), latest))
                if let old, old.stamp >= stamp, old.stamp.rawValue < .max - 8 {
                    stamp = HybridTimestamp(rawValue: old.stamp.skippingWills.rawValue + 1).next(isDeletion: false)
                }
                var message: MessageView = message
                (message.retain, message.stamp) = (true, stamp.rawValue)
                MessageRecord.appendWithLength(message, qos: message.qos, to: &records)
            }
            return refusal.map { .refused($0.withSettingName.text) } ?? outcome
        }
        guard !isDryRun, records.readableBytes > 0 else { return outcomes }
        let receipt = LocalReceipt()
        await self.submit(records, of: ClientID(text: "$import"), receipt)
        do throws(BrokerRefusal) {
            try await receipt.result()
        } catch {
            throw error.withSettingName
        }
        // The receipt does not wait for QoS 0 messages.
        if self.shared.storage != nil { try await self.awaitEachShard { $0.requireWrite() } }
        return outcomes
    }

    /// Creates the sessions that this node does not have, and waits until they are stored and replicated.
    ///
    /// - Returns: the outcomes, and the new sessions, which the caller must announce to the other nodes.
    /// - Throws: if the node cannot take more. Nothing was imported then, unless the broker has stopped.
    package func importSessions(
        _ sessions: [ImportedSession],
        isDryRun: Bool
    ) async throws(BrokerRefusal) -> (outcomes: [ImportOutcome], created: [HeldSession]) {
        var outcomes: [ImportOutcome] = []
        var states: [Int: SessionState] = [:]
        let room: Int = self.shared.current.withLock { $0.maximumSessions } - self.sessionCount
        for (index, session) in sessions.enumerated() {
            do throws(BrokerRefusal) {
                guard !self.hasSession(of: session.clientID) else {
                    outcomes.append(.exists)
                    continue
                }
                guard states.count < room else { throw .exceeds("max-sessions") }
                states[index] = try SessionState(session, self.shared)
                outcomes.append(.imported)
            } catch {
                outcomes.append(.refused(error.text))
            }
        }
        guard !isDryRun, !states.isEmpty else { return (outcomes, []) }
        let bytes: Int = states.values.reduce(0) { $0 + $1.log.byteCount + $1.log.entries.count * SpaceEstimate.row(0) }
        guard self.shared.storage?.space?.fits(bytes: bytes) != false else {
            throw BrokerRefusal(.quotaExceeded, "the node's disk is full")
        }
        let epoch: UInt64 = LoadedEpoch.estimate(disconnectedAt: self.importTime)
        var created: [HeldSession] = []
        for index in states.keys.sorted() {
            guard let state: SessionState = states.removeValue(forKey: index) else { continue }
            let clientID = ClientID(text: sessions[index].clientID)
            let userName: UserName? = self.authenticatesClients ? sessions[index].userName.map { UserName($0) } : nil
            let shard = Int(StableHash.hash(clientID.text) % UInt64(self.shards.count))
            guard let isNew: Bool = await self.ask(shard, { $0.install(state, of: clientID, userName, epoch: epoch) })
            else { throw .stopped }
            if isNew {
                created.append(HeldSession(clientID: clientID.text, epoch: epoch))
            } else {
                outcomes[index] = .exists
            }
        }
        if self.shared.storage != nil { try await self.awaitEachShard { _ in } }
        return (outcomes, created)
    }

    /// Calls `body` on each shard, and waits until that shard's changes are stored.
    private func awaitEachShard(_ body: @escaping @Sendable (Shard) -> Void) async throws(BrokerRefusal) {
        for mailbox in self.shared.mailboxes {
            let isStored: Bool? = await self.shared.questions.ask { answer in
                mailbox.post(
                    .command { shard in
                        body(shard)
                        shard.whenStored { answer(true) }
                    }
                )
            }
            guard isStored != nil else { throw .stopped }
        }
    }
}

extension Shard {
    /// Stores the whole session in one transaction, as if another node had handed it over.
    ///
    /// - Returns: false if the client has connected meanwhile.
    fileprivate func install(_ state: SessionState, of clientID: ClientID, _ userName: UserName?, epoch: UInt64) -> Bool
    {
        self.beginTick()
        guard let owner = self.shared.directory.claimFree(clientID, shard: self.index, userName: userName) else {
            return false
        }
        let session: Session = self.makeSession(clientID, owner: owner, phase: .arriving)
        session.state.subscriptions = state.subscriptions
        session.state.shares = state.shares
        self.shared.routes.apply(self.routes(ofOffline: session))
        self.migration.onAdopted(session, userName, epoch: epoch, ClaimReply(states: [state]))
        session.lacksEarlier(self.shared)
        return true
    }
}
