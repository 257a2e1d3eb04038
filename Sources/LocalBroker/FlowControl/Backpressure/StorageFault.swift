import NIOCore
import Synchronization

/// The faults that keep this node from storing messages. Shared by all shards.
final class StorageFault: Sendable {
    /// No replica is in sync, and the operator has chosen to reject messages in that case.
    let lacksReplica = Atomic<Bool>(false)
    private let start = Mutex<NIODeadline?>(nil)

    /// Since when the disk has been full or failing; nil if it works.
    var since: NIODeadline? { self.start.withLock { $0 } }

    func update(isFailing: Bool, now: NIODeadline) {
        self.start.withLock { $0 = isFailing ? $0 ?? now : nil }
    }
}

extension Broker {
    /// Safe on any thread.
    package func setRejectsWithoutReplica(_ rejects: Bool) {
        self.shared.storageFault.lacksReplica.store(rejects, ordering: .relaxed)
    }
}
