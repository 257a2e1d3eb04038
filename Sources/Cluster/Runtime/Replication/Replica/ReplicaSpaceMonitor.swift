import DunlinClusterCore
import LocalBroker
import NIOCore
import Support
import Synchronization

/// Monitors the space available for replicas. They must never crowd out this node's own storage, so they are deleted
/// while some space is still left.
final class ReplicaSpaceMonitor: Sendable {
    private let found: Mutex<ReplicaRefusal?>
    private let timer: Mutex<AlignedTimer?> = Mutex(nil)

    /// Always reports the given result, without checking.
    init(always refusal: ReplicaRefusal?) {
        self.found = Mutex(refusal)
    }

    /// Checks at once, and then every second, because the system sends no notification when free space changes.
    ///
    /// - Parameter directory: where replicas are stored; nil if they are in memory.
    init(in directory: String?, of broker: Broker) {
        let find: @Sendable () -> ReplicaRefusal? = { [weak broker] in
            guard let directory else { return broker?.isMemoryShort == true ? .memoryShort : nil }
            return ReplicaSpaceMonitor.isDiskShort(directory) ? .diskShort : nil
        }
        self.found = Mutex(find())
        let timer = AlignedTimer.blocking(on: broker.linkLoop, every: .seconds(1)) { [weak self] in
            let refusal = find()
            self?.found.withLock { $0 = refusal }
        }
        self.timer.withLock { $0 = timer }
    }

    /// Why this node cannot accept a replica now; nil if it can.
    var shortage: ReplicaRefusal? { self.found.withLock { $0 } }

    static func isDiskShort(_ directory: String) -> Bool {
        // The directory is created with the first replica. If the free space is unknown, a failed write will reveal a
        // shortage.
        let parent = directory.lastIndex(of: "/").map { String(directory[...$0]) } ?? "."
        let volume: DiskSpace? = DiskSpace.volume(at: directory) ?? DiskSpace.volume(at: parent)
        return volume?.isTooLowForReplicas ?? false
    }
}
