package import NIOCore
import Synchronization

/// The cluster's condition, from which all shards learn whether their sessions may have other copies.
final class ReconciliationState: Sendable {
    /// Some node replicates sessions or has an outbox, so messages need identities.
    let isEnabled: Atomic<Bool> = Atomic(false)
    /// Any persistent session may have a second copy, so all of them keep ledgers.
    let isRecording: Atomic<Bool> = Atomic(false)
    let hasUnreachableMembers: Atomic<Bool> = Atomic(false)
    /// A member that has left may return with old copies of sessions, so stored histories must not expire.
    let retainsHistory: Atomic<Bool> = Atomic(false)
    /// New messages for a linked peer wait in the outbox until sessions have been merged.
    let delaysForMerges = Atomic<Bool>(false)
    /// How many times a delivery history has exceeded its size limit and forgotten acknowledgements.
    let overflows: Atomic<UInt64> = Atomic(0)
    /// How many postponed wills were published because their clients reconnected.
    let releasedWills: Atomic<UInt64> = Atomic(0)
    /// The clients for which this process has loaded a `ResidualQueue`.
    let loadedResidualQueues: Mutex<Set<String>> = Mutex([])
    let redirections: RedirectionBudget = RedirectionBudget()
    let originals: Mutex<OriginalSessions> = Mutex(OriginalSessions())
}

/// Safe on any thread, unless a member says otherwise.
extension Broker {
    /// Gives messages identities from now on.
    package func enableReconciliation() {
        _ = self.shared.nodeEpoch.compareExchange(expected: 0, desired: self.identity.bootEpoch, ordering: .relaxed)
        self.shared.reconciliation.isEnabled.store(true, ordering: .relaxed)
    }

    package var isReconciling: Bool { self.shared.reconciliation.isEnabled.load(ordering: .relaxed) }

    package func setClusterCondition(isHealthy: Bool, hasUnreachableMembers: Bool, retainsHistory: Bool) {
        let state: ReconciliationState = self.shared.reconciliation
        state.hasUnreachableMembers.store(hasUnreachableMembers, ordering: .relaxed)
        state.retainsHistory.store(retainsHistory, ordering: .relaxed)
        let isRecording: Bool = !isHealthy && state.isEnabled.load(ordering: .relaxed)
        let wasRecording: Bool = state.isRecording.exchange(isRecording, ordering: .relaxed)
        guard isRecording, !wasRecording else { return }
        for mailbox in self.shared.mailboxes { mailbox.post(.command { $0.reconciler.histories.beginRecording() }) }
    }

    package var delaysForMerges: Bool {
        get { self.shared.reconciliation.delaysForMerges.load(ordering: .relaxed) }
        set { self.shared.reconciliation.delaysForMerges.store(newValue, ordering: .relaxed) }
    }

    package var ledgerOverflowCount: UInt64 { self.shared.reconciliation.overflows.load(ordering: .relaxed) }

    /// Frees the records that are kept for merging sessions and for detecting stale wills, once they can no longer be
    /// needed. For the link loop only.
    ///
    /// - Parameter isHealthy: the cluster has been healthy since the last call.
    package func sweepLedgers(isHealthy: Bool) {
        let state: ReconciliationState = self.shared.reconciliation
        let lacksMembers: Bool =
            state.retainsHistory.load(ordering: .relaxed) || state.hasUnreachableMembers.load(ordering: .relaxed)
        if isHealthy, !lacksMembers { self.shared.wills.forgetOldConnections(nowSeconds: self.linkLoop.now.seconds) }
        guard state.isEnabled.load(ordering: .relaxed) else { return }
        if isHealthy, !lacksMembers { state.originals.withLock { $0.age() } }
        for mailbox in self.shared.mailboxes { mailbox.post(.command { $0.reconciler.sweep(isHealthy: isHealthy) }) }
    }

    /// The sessions that have recently ended here, encoded for `onEndedSessions`; nil if there are none.
    package var endedSessions: ByteBuffer? {
        var ended: NumberRuns = self.shared.reconciliation.originals.withLock { $0 }.ended
        ended.formUnion(self.shared.absence.endedSessions.withLock { $0 }.all)
        guard !ended.isEmpty else { return nil }
        var buffer: ByteBuffer = ByteBuffer()
        ended.encode(into: &buffer)
        return buffer
    }

    /// Ends the provisional copies of sessions that have ended at a peer.
    ///
    /// - Returns: false if the list is malformed.
    package func onEndedSessions(_ list: ByteBuffer) -> Bool {
        var list: ByteBuffer = list
        guard let ended = NumberRuns.decode(&list), list.readableBytes == 0 else { return false }
        self.reviewProvisionalSessions { $0.onEndedElsewhere(ended) }
        self.endLoadedSessions(in: ended)
        return true
    }

    /// Stops postponing the wills and expiry of the sessions that were recovered from the process with this boot epoch.
    package func onProvenDead(bootEpoch: UInt64) {
        self.reviewProvisionalSessions { $0.onDead(node: bootEpoch) }
    }

    /// Treats every process that is not in `bootEpochs` as dead, because all members are present. A session that was
    /// recovered from such a process may have missed the proof of its death because of a restart or a migration.
    package func onAllMembersPresent(bootEpochs: Set<UInt64>) {
        for mailbox in self.shared.mailboxes {
            mailbox.post(
                .command { shard in
                    let origins = Set(shard.sessions.values.lazy.compactMap { $0.state.provisional?.original.node })
                    for epoch in origins.subtracting(bootEpochs).sorted() { self.onProvenDead(bootEpoch: epoch) }
                    shard.provisional.rankAdoptedSessions(except: bootEpochs)
                }
            )
        }
    }

    /// A process that was declared dead is alive, and publishes the wills of its clients itself.
    package func onReturned(bootEpoch: UInt64) {
        for deletion in self.shared.absence.endedSessions.withLock({ $0.remove(storedBy: bootEpoch) }) {
            self.linkShard.journal.storeInBackground(deletion)
        }
        guard self.shared.reconciliation.isEnabled.load(ordering: .relaxed) else { return }
        for mailbox in self.shared.mailboxes { mailbox.post(.command { $0.provisional.onReturned(bootEpoch) }) }
    }

    private func reviewProvisionalSessions(after change: (inout OriginalSessions) -> Bool) {
        guard self.shared.reconciliation.originals.withLock({ change(&$0) }) else { return }
        for mailbox in self.shared.mailboxes { mailbox.post(.command { $0.provisional.reviewAll() }) }
    }

    package var releasedWillCount: UInt64 { self.shared.reconciliation.releasedWills.load(ordering: .relaxed) }
}
