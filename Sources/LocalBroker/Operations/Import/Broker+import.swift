import NIOCore
import Protocol
import Synchronization

/// The result of importing one retained message or session.
package enum ImportOutcome: Equatable, Sendable {
    case imported
    /// The topic already has a retained message, or the client a session. It was left unchanged.
    case exists
    /// The given number of messages were appended to a bridge's queue. An earlier import added the rest of the backlog.
    case appended(Int)
    case refused(String)
}

package struct ImportMode: Sendable {
    package let isDryRun: Bool
    /// Whether the source broker served the clients most recently, so that its state overrides changes that the clients
    /// made on this broker.
    let isAuthoritative: Bool

    package init(isDryRun: Bool, isAuthoritative: Bool) {
        self.isDryRun = isDryRun
        self.isAuthoritative = isAuthoritative
    }
}

extension Broker {
    /// Imports are backdated by a minute, so that concurrent changes by clients on other nodes take precedence.
    private var importTime: UInt64 { max(self.shared.wallClock(), 120_000) - 60_000 }

    /// The size of the largest queue that `importSessions` accepts.
    package var queuedBytesMax: Int { self.shared.current.withLock { $0.maximumQueuedBytes } }

    /// The ports on which no listener checks user names, so that all sessions there are anonymous.
    package var portsWithoutAuthentication: [Int] {
        let listeners: [BrokerConfiguration.Listener] = self.shared.configuration.listeners
        let checking: [BrokerConfiguration.Listener] = listeners.filter {
            $0.tls?.userNameFromCertificate == true || self.shared.access.configuration.authenticator != nil
                || self.shared.access.configuration.checksCredentials(with: $0.passwordFile)
        }
        return Set(listeners.map(\.port)).subtracting(checking.map(\.port) + [0]).sorted()
    }

    /// Publishes retained messages for the topics that have no retained message or an older imported one, and waits
    /// until the messages are stored.
    ///
    /// - Throws: if the node cannot take more. Some of the messages may have been imported.
    package func importRetained(
        _ items: [RetainedItem],
        _ mode: ImportMode
    ) async throws(BrokerRefusal) -> [ImportOutcome] {
        guard self.allowsRetained else { return items.map { _ in .refused("retained messages are disabled") } }
        let encoder: LocalEncoder = self.shared.localEncoder(for: MessageView.importer)
        let latest: UInt64 = self.importTime
        var records = ByteBuffer()
        let outcomes: [ImportOutcome] = items.map { item in
            var outcome: ImportOutcome = .imported
            let refusal: BrokerRefusal? = encoder.withView(of: item.message) { message in
                let old: RetainedEntry? = self.shared.retained.entry(topic: message.topic)
                var stamp = HybridTimestamp(milliseconds: min(max(item.time, 1), latest))
                if let old, !old.isTombstone, !old.isExpired(nowMilliseconds: self.shared.nowMilliseconds) {
                    let isSame: Bool = old.withRecord {
                        MessageRecord.read($0)?.payload.elementsEqual(message.payload) == true
                    }
                    guard !isSame, mode.isAuthoritative || old.isImported && old.stamp <= stamp else {
                        outcome = .exists
                        return
                    }
                }
                if let old, old.stamp >= stamp, old.stamp.rawValue < .max - 8 {
                    stamp = HybridTimestamp(rawValue: old.stamp.skippingWills.rawValue + 1).next(isDeletion: false)
                }
                var message: MessageView = message
                (message.retain, message.stamp) = (true, stamp.rawValue)
                MessageRecord.appendWithLength(message, qos: message.qos, to: &records)
            }
            return refusal.map { .refused($0.withSettingName.text) } ?? outcome
        }
        guard !mode.isDryRun, records.readableBytes > 0 else { return outcomes }
        let receipt = LocalReceipt()
        await self.submit(records, of: ClientID(text: MessageView.importer), receipt)
        do throws(BrokerRefusal) {
            try await receipt.result()
        } catch {
            throw error.withSettingName
        }
        // The receipt does not wait until QoS 0 messages are stored, so wait for a write on every shard.
        if self.shared.storage != nil { try await self.awaitEachShard { $0.journal.requireWrite() } }
        return outcomes
    }

    /// Creates or replaces sessions, appends the backlogs of bridges, and waits until all is stored and replicated.
    ///
    /// - Returns: the outcomes, and the imported sessions, which the caller must announce to the other nodes.
    /// - Throws: if the node cannot take more. Nothing was imported then, unless the broker has stopped.
    package func importSessions(
        _ sessions: [ImportedSession],
        _ mode: ImportMode
    ) async throws(BrokerRefusal) -> (outcomes: [ImportOutcome], created: [HeldSession]) {
        let added: [ImportedSession] = sessions.filter {
            ClientID(text: $0.clientID).isBridge || !self.hasSession(of: $0.clientID)
        }
        let bytes: Int = added.lazy.flatMap(\.deliveries).reduce(0) {
            $0 + SpaceEstimate.row($1.message.topic.utf8.count + $1.message.payload.readableBytes)
        }
        guard mode.isDryRun || added.isEmpty || self.shared.storage?.space?.fits(bytes: bytes) != false else {
            throw BrokerRefusal(.quotaExceeded, "the node's disk is full")
        }
        let epoch: UInt64 = LoadedEpoch.estimate(disconnectedAt: self.importTime)
        var room: Int = self.shared.current.withLock { $0.maximumSessions } - self.sessionCount
        var outcomes: [ImportOutcome] = []
        var created: [HeldSession] = []
        for var session in sessions {
            if !self.authenticatesClients { session.userName = nil }
            let isNew: Bool = !self.hasSession(of: session.clientID)
            guard !isNew || room > 0 else {
                outcomes.append(.refused(BrokerRefusal.exceeds("max-sessions").text))
                continue
            }
            outcomes.append(try await self.importSession(session, mode, epoch: epoch))
            guard outcomes.last == .imported else { continue }
            if isNew { room -= 1 }
            if !mode.isDryRun { created.append(HeldSession(clientID: session.clientID, epoch: epoch)) }
        }
        if !mode.isDryRun, !sessions.isEmpty, self.shared.storage != nil { try await self.awaitEachShard { _ in } }
        return (outcomes, created)
    }

    private func importSession(
        _ imported: ImportedSession,
        _ mode: ImportMode,
        epoch: UInt64
    ) async throws(BrokerRefusal) -> ImportOutcome {
        let clientID = ClientID(text: imported.clientID)
        let location: SessionShardMap.Location? = self.shared.directory.location(of: clientID)
        let shard: Int = location?.shard ?? Int(StableHash.hash(clientID.text) % UInt64(self.shards.count))
        let state: SessionState?
        do throws(BrokerRefusal) {
            state = clientID.isBridge ? nil : try SessionState(imported, self.shared)
        } catch {
            return .refused(error.text)
        }
        let outcome: ImportOutcome? = await self.shared.requests.request { respond in
            self.shared.mailboxes[shard].post(
                .command { shard in
                    shard.beginTick()
                    let step = SessionImport(
                        shard: shard,
                        imported: imported,
                        location: location,
                        mode: mode,
                        epoch: epoch
                    )
                    if let state { step.apply(state, done: respond) } else { respond(step.appendBacklog()) }
                }
            )
        }
        guard let outcome else { throw .stopped }
        return outcome
    }

    /// Calls `body` on each shard, and waits until that shard's changes are stored.
    private func awaitEachShard(_ body: @escaping @Sendable (Shard) -> Void) async throws(BrokerRefusal) {
        for mailbox in self.shared.mailboxes {
            let isStored: Bool? = await self.shared.requests.request { respond in
                mailbox.post(
                    .command { shard in
                        body(shard)
                        shard.journal.whenStored { respond(true) }
                    }
                )
            }
            guard isStored != nil else { throw .stopped }
        }
    }
}
