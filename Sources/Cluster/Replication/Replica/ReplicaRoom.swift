import DunlinClusterCore
import LocalBroker
import NIOCore
import Support
import Synchronization

/// Watches whether there is room for copies. A copy must never cost its keeper its own storage, so copies go while there
/// is still some room left.
final class ReplicaRoom: Sendable {
    private let found: Mutex<CopyRefusal?>
    private let timer: Mutex<AlignedTimer?> = Mutex(nil)

    /// Looks never again.
    init(always refusal: CopyRefusal?) {
        self.found = Mutex(refusal)
    }

    /// Checks at once, and then every second, because the system sends no notification when free space changes.
    ///
    /// - Parameter directory: where copies are kept; nil for memory.
    init(in directory: String?, of broker: Broker) {
        let find: @Sendable () -> CopyRefusal? = { [weak broker] in
            guard let directory else { return broker?.isMemoryShort == true ? .memoryShort : nil }
            return ReplicaRoom.isDiskShort(directory) ? .diskShort : nil
        }
        self.found = Mutex(find())
        let timer = AlignedTimer.blocking(on: broker.linkLoop, every: .seconds(1)) { [weak self] in
            let refusal = find()
            self?.found.withLock { $0 = refusal }
        }
        self.timer.withLock { $0 = timer }
    }

    /// Why no copy can be taken now; nil if one can.
    var shortage: CopyRefusal? { self.found.withLock { $0 } }

    static func isDiskShort(_ directory: String) -> Bool {
        // The directory comes with the first copy. If nothing can be said of the disk, writing will tell.
        let parent = directory.lastIndex(of: "/").map { String(directory[...$0]) } ?? "."
        let volume: DiskSpace? = DiskSpace.volume(at: directory) ?? DiskSpace.volume(at: parent)
        return volume?.isTooLowForReplicas ?? false
    }
}
