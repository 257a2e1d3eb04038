import NIOCore
import Synchronization

/// Recognizes retained wills that a failover has delayed until after their device's return.
///
/// A device that connects with a new client ID does not supersede its old will. Such a will should have been published
/// at the time of the failure, so it is dropped if another client has written its topic since.
///
/// A value that the shard creates on demand. Confined to the shard's event loop.
struct LateWills {
    let shard: Shard

    /// Whether the will of a failed node's client must be dropped. A dropped will is counted as superseded.
    func drops(_ will: StoredWill, of session: Session?) -> Bool {
        let shared = self.shard.shared
        if let promoted = shared.configuration.promotion {
            guard let store = shared.wills.hostRetained.withLock({ $0 }) else { return false }
            // The failure is dated to the last contact with the primary only for values that were published on the
            // host. For other values it is dated to the promotion, because the primary's clock may have been ahead.
            let promotedAt = shared.wills.startStamp
            return self.drops(will, in: store) { $0.isLocal ? promoted.lastContactStamp ?? promotedAt : promotedAt }
        }
        guard (session?.state.provisional?.willPostponedSeconds ?? 0) > 0 else { return false }
        // The promoted replica has raised the will's `stampFloor` to the time of the promotion.
        return self.drops(will, in: shared.retained) { _ in will.stampFloor }
    }

    /// Drops the will of a connection that is ending because the virtual address has moved, if another client has
    /// written the will's topic since the connection was last active.
    func dropIfOutdated(of connection: Connection) {
        guard let will = connection.will else { return }
        let idleTime = max(.zero, self.shard.now - max(connection.timer.lastReceived, connection.timer.lastPacket))
        let heardAt = self.shard.wallTime(ago: UInt64(idleTime.nanoseconds / 1_000_000))
        if self.drops(will, in: self.shard.shared.retained, { _ in HybridTimestamp(milliseconds: heardAt).rawValue }) {
            connection.will = nil
        }
    }

    /// - Parameter failureStamp: returns the timestamp of the failure to compare with the topic's retained entry.
    private func drops(_ will: StoredWill, in store: RetainedStore, _ failureStamp: (RetainedEntry) -> UInt64) -> Bool {
        // The pointer does not leave the closure.
        guard will.retain, will.id.isWill, let entry = will.topic.withUnsafeBytes({ store.entry(topic: $0) }),
            !entry.isTombstone, !entry.isWill, !entry.isWritten(by: will.id.connection),
            entry.stamp.rawValue > failureStamp(entry)
        else { return false }
        if let host = self.shard.shared.configuration.promotion?.host {
            host.post(.command { $0.statistics.willsSuperseded += 1 })
        } else {
            self.shard.statistics.willsSuperseded += 1
        }
        return true
    }
}

@available(*, unavailable)
extension LateWills: Sendable {}

extension Shard {
    var lateWills: LateWills { LateWills(shard: self) }
}
