import NIOCore
import Protocol
import Synchronization

/// Keeps the jobs of a stored session that has ended until `JobDispatcher` has given them to other members.
///
/// The queue may be deep, so it is not copied. The session's row is renamed to a reserved client ID, under which it is
/// replicated and migrated like any offline session. The renamed session keeps its shared subscriptions, but has no
/// routes.
///
/// Confined to the shard's event loop.
struct OrphanedJobs {
    static let clientPrefix: String = "$bridge//jobs/"

    let shard: Shard

    /// The reserved client ID. It is the same on a primary and its replica, so that their two sessions are merged.
    static func clientID(for client: ClientID, storedAs number: UInt64) -> ClientID {
        let hash: UInt64 = StableHash.combine(client.withBytes { StableHash.hash($0) }, number)
        return ClientID(text: Self.clientPrefix + String(hash, radix: 16))
    }

    /// Whether a session that is ending must stay stored until `adopt`.
    func areOrphaned(by session: Session) -> Bool {
        guard !session.state.shares.isEmpty, session.state.storedNumber != 0, !session.clientID.holdsJobs else {
            return false
        }
        if session.jobsInTransit != nil || session.state.queue.tail.count > 0 { return true }
        // A promoted replica reassigns the jobs in memory at once. Otherwise they would wait until a node had adopted
        // its sessions.
        return self.shard.shared.configuration.promotion == nil
            && session.state.queue.entries.contains(where: \.isMovableJob)
    }

    /// Removes an ended session from storage, except for its jobs. Its routes must be gone.
    ///
    /// - Parameter number: stored jobs up to this one have moved with an earlier copy of the session.
    func adopt(from ended: Session, after number: UInt64 = 0, _ done: @escaping () -> Void) {
        guard ended.jobsInTransit == nil else {
            ended.jobsInTransit?.append { self.adopt(from: ended, after: number, done) }
            return
        }
        defer { done() }
        self.shard.enterTable()
        let mayHaveMembers: Bool = self.shard.shared.reconciliation.hasUnreachableMembers.load(ordering: .relaxed)
        let groups: [(number: UInt16, filter: [UInt8])] = ended.state.shares.all.filter {
            mayHaveMembers
                || self.shard.delivery.demand(ofGroup: $0.filter, excluding: ended.subscriberID) != .noMembers
        }
        // A group's messages end with its last member. (MQTT 5, section 4.8.2)
        guard !groups.isEmpty else {
            self.shard.drops.noteDiscardedJobs(of: ended)
            return self.shard.forgetStored(ended)
        }
        self.shard.provisional.onEnded(ended, storedAs: ended.state.storedNumber)
        self.shard.deleteExchanges(of: ended)
        for filter in ended.state.subscriptions.keys {
            self.shard.journal.store(.delete(.subscription(session: ended.state.storedNumber, filter: filter.bytes)))
        }
        var begun = Set(ended.state.queue.entries.lazy.filter { !$0.isMovableJob && $0.state != .done }.map(\.key))
        ended.state.queue.remove(&begun)
        self.shard.journal.storeChanges(of: ended)
        let session: Session = self.makeSession(for: ended)
        for (share, filter) in groups {
            let held = HeldSubscription(options: SubscriptionOptions(qos: 2), identifier: 0)
            session.state.subscriptions[FilterKey(filter)] = held
            session.state.filterBytes += filter.count
            session.state.shares.restore(filter, number: share)
            self.shard.storeSubscription(filter, held, of: session, retainedFrom: nil)
        }
        self.shard.jobs.review(session, after: number)
    }

    private func makeSession(for ended: Session) -> Session {
        var clientID: ClientID = Self.clientID(for: ended.clientID, storedAs: ended.state.storedNumber)
        while true {
            // The ID is taken if this node has adopted the jobs of an earlier session with the same number.
            guard let location = self.shard.shared.directory.claimFree(clientID, shard: self.shard.index, userName: nil)
            else {
                clientID = Self.clientID(for: clientID, storedAs: 0)
                continue
            }
            let session: Session = self.shard.makeSession(clientID, location: location, SessionLifecycle(.present))
            self.shard.shared.directory.settle(clientID, location: location)
            session.since = ended.since
            session.state.queue = exchange(&ended.state.queue, with: SessionQueue())
            session.state.queue.staysInRange = false
            session.state.storedNumber = exchange(&ended.state.storedNumber, with: 0)
            session.state.expirySeconds = .max
            session.state.isOfflineInGroups = true
            session.state.epoch = self.shard.shared.makeEpoch()
            self.shard.storeSession(session, disconnectedAt: max(1, self.shard.nowMilliseconds))
            return session
        }
    }
}

@available(*, unavailable)
extension OrphanedJobs: Sendable {}

extension ClientID {
    /// Whether this is the reserved ID of a session that `OrphanedJobs` has created.
    var holdsJobs: Bool { self.text.utf8.starts(with: OrphanedJobs.clientPrefix.utf8) }
}
