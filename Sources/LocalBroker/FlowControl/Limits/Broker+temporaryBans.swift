import Logging
import NIOCore
import Support
import Synchronization

extension Broker {
    /// Temporarily bans a client identifier. The ban survives a restart if the broker has storage. A connected client
    /// stays connected; see `disconnect`.
    ///
    /// - Parameter seconds: 0 lifts the ban.
    /// - Returns: false if the storage failed. The change is then in force until the broker stops.
    @discardableResult
    package func banTemporarily(_ id: String, forSeconds seconds: Int) async -> Bool {
        do {
            try await withCheckedThrowingContinuation { self.banTemporarily(ClientID(text: id), seconds: seconds, $0) }
            return true
        } catch {
            self.shared.configuration.logger.warning(
                "cannot store a change to a temporary ban: \(plainDescription(of: error)); a restart will undo it",
                metadata: ["client": "\(id.logged)"]
            )
            return false
        }
    }

    private func banTemporarily(_ client: ClientID, seconds: Int, _ stored: CheckedContinuation<Void, any Error>) {
        let now: NIODeadline = .now()
        let end: NIODeadline = now + .seconds(Int64(seconds))
        // The write is queued under the lock, so that concurrent changes are stored in the order they were applied.
        self.shared.temporaryBans.withLock { (clients: inout TemporaryBans) in
            let released: [ClientID] = clients.ban(client, until: end, now: now)
            guard let storage: BrokerStorage = self.storage?.host else { return stored.resume() }
            var changes: [StorageChange] = released.map { .delete(.setting(StoredTemporaryBan.name(of: $0))) }
            if now < end {
                let row: StoredTemporaryBan = StoredTemporaryBan(
                    client: client,
                    endMilliseconds: storage.clock.milliseconds(at: end)
                )
                changes.append(.put(.setting(row.setting)))
            }
            storage.writer.separateWrites.add(SeparateWrites.Request(changes: changes, continuation: stored))
        }
        self.storage?.host.writer.wake()
    }
}

extension BrokerStorage {
    func loadTemporaryBans(into shared: BrokerShared, now: NIODeadline) {
        let clients: TemporaryBans = TemporaryBans(
            self.temporaryBans,
            milliseconds: self.clock.milliseconds(at: now),
            now: now
        )
        shared.temporaryBans.withLock { $0 = clients }
    }
}
