import DunlinClusterTypes
import DunlinStorage
import Logging
import NIOCore
import Synchronization

/// The state that a broker keeps, without a time limit, so that an absent member can return.
final class AbsenceState: Sendable {
    /// A member is absent, or has returned only recently.
    let awaitsMembers: Atomic<Bool> = Atomic(false)
    let endedSessions: Mutex<EndedSessionLog> = Mutex(EndedSessionLog())
    /// Another node has adopted the sessions of this node's previous process, from a replica with everything that the
    /// process had acknowledged.
    let wereSessionsAdopted: Atomic<Bool> = Atomic(false)
    let hasServed: Atomic<Bool> = Atomic(false)
    let isRestored: Atomic<Bool> = Atomic(false)
    fileprivate let exceededBudgets: Mutex<Set<String>> = Mutex([])
}

extension BrokerShared {
    /// The volume of the data directory.
    var volume: DiskSpace? {
        guard case .directory(let path) = self.configuration.storage else { return nil }
        return DiskSpace.volume(at: path)
    }

    func setAwaitsMembers(_ awaits: Bool) {
        self.absence.awaitsMembers.store(awaits, ordering: .relaxed)
        self.retained.setKeepsTombstones(awaits)
    }

    /// - Parameter kind: names the data for the operator.
    func noteBudgetExceeded(by kind: String) {
        guard self.absence.exceededBudgets.withLock({ $0.insert(kind).inserted }) else { return }
        self.configuration.logger.warning(
            "reached the limit of the \(kind) kept for absent nodes; bring them back or forget them"
        )
    }
}

extension Broker {
    /// Records which members are absent, and whether to keep data for their return. For the link loop only.
    package func setAbsentMembers(_ contacts: [LastContact], areAwaited: Bool) {
        self.shared.setAwaitsMembers(areAwaited)
        let deletions: [JournalEntry] = self.shared.absence.endedSessions.withLock { log in
            if !contacts.allSatisfy(log.contacts.contains) {
                log.lastReplicatedNumber = self.shared.lastSessionNumber.load(ordering: .relaxed)
            }
            log.contacts = contacts
            return areAwaited ? [] : log.removeAll()
        }
        for deletion in deletions { self.linkShard.journal.storeInBackground(deletion) }
        let hasDropped: Bool = self.shared.retained.takeHasDroppedTombstones()
        guard !contacts.isEmpty else { return self.shared.absence.exceededBudgets.withLock { $0 = [] } }
        if hasDropped { self.noteBudgetExceeded(by: "retained deletions") }
        if self.shared.absence.endedSessions.withLock(\.isFull) { self.noteBudgetExceeded(by: "ended sessions") }
    }

    package func noteBudgetExceeded(by kind: String) { self.shared.noteBudgetExceeded(by: kind) }

    package var exceededBudgets: [String] { self.shared.absence.exceededBudgets.withLock { $0.sorted() } }

    /// A peer reports a completed failover of one of this node's processes.
    ///
    /// - Parameter isOnlyPartner: no other node can have had a replica.
    package func onAdopted(epoch: UInt64, batch: UInt64, isOnlyPartner: Bool) {
        guard epoch == self.lastBootEpoch, let last = self.storage?.host.lastPosition else { return }
        // A power loss can erase a replica's last batches, so `batch` may be too low. Accept it anyway if the process
        // was still waiting for its only replica, because it then acknowledged nothing without that replica.
        guard batch >= last.acknowledged || isOnlyPartner && last.acknowledged < last.number else { return }
        self.shared.absence.wereSessionsAdopted.store(true, ordering: .relaxed)
    }

    /// Ends the sessions that were loaded at startup and have not been used since, if their adopted copies have ended.
    func endLoadedSessions(in list: NumberRuns) {
        guard self.shared.absence.wereSessionsAdopted.load(ordering: .relaxed) else { return }
        let epoch: UInt64 = self.lastBootEpoch
        for mailbox in self.shared.mailboxes {
            mailbox.post(
                .command { shard in
                    shard.beginTick()
                    for session in shard.sessions.values
                    where session.isAsLoaded && !session.lifecycle.hasMergedCopy
                        && EndedSessionLog.list(list, contains: session.clientID, storedBy: epoch)
                    {
                        session.delayedWill = nil
                        shard.end(session, nil)
                    }
                }
            )
        }
    }
}

extension Session {
    /// Nothing has resumed, moved or merged the session since this process loaded it.
    var isAsLoaded: Bool {
        self.lifecycle.origin != .created && self.lifecycle.isSettled && self.state.occasional.mergeEpoch == 0
    }
}
