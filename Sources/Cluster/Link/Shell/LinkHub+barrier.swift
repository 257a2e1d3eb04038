import DunlinClusterCore
import NIOCore

extension LinkHub {
    /// Calls `done` when every linked peer has this node's table as it is now, after `tableAppliedTimeout` at the
    /// latest.
    package func whenTableApplied(_ done: @escaping () -> Void) {
        let now = self.loop.now
        self.barrier.add(done, sequence: self.ownTable.sequence, deadline: now + self.configuration.tableAppliedTimeout)
        self.releaseBarrier()
    }

    /// A peer has more of the table than before, or is not linked any more.
    func releaseBarrier() {
        guard !self.barrier.isEmpty else { return }
        for done in self.barrier.release(acknowledged: self.tableAcknowledged, now: self.loop.now) { done() }
        guard let deadline = self.barrier.nextDeadline, !self.isBarrierTimerArmed else { return }
        self.isBarrierTimerArmed = true
        self.loop.assumeIsolated().scheduleTask(deadline: deadline) { [weak self] in
            guard let self else { return }
            self.isBarrierTimerArmed = false
            self.releaseBarrier()
        }
    }
}
