import DunlinClusterCore
import LocalBroker
import NIOPosix
import Synchronization

/// Watches whether there is room for copies. A copy must never cost its keeper its own storage, so copies go while there
/// is still some room left.
final class ReplicaRoom: Sendable {
    private static let interval = Duration.seconds(1)

    private let found: Mutex<CopyRefusal?>
    private let task = Mutex<Task<Void, Never>?>(nil)

    /// Looks at once, and then every second.
    ///
    /// - Parameter find: says why no copy can be taken now; nil if one can. It may block.
    init(_ find: @escaping @Sendable () -> CopyRefusal?) {
        self.found = Mutex(find())
        let task = Task { [weak self] in
            do {
                while true {
                    // The system sends no notification when free space changes, so it is polled.
                    try await Task.sleep(for: Self.interval)
                    let refusal = try await NIOThreadPool.singleton.runIfActive(find)
                    self?.found.withLock { $0 = refusal }
                }
            } catch {
                // Nobody needs it any more, or the process is ending.
            }
        }
        self.task.withLock { $0 = task }
    }

    /// Looks never again.
    init(always refusal: CopyRefusal?) {
        self.found = Mutex(refusal)
    }

    /// - Parameter directory: where copies are kept; nil for memory.
    convenience init(in directory: String?, of broker: Broker) {
        self.init { [weak broker] in
            guard let directory else { return broker?.isMemoryShort == true ? .memoryShort : nil }
            return ReplicaRoom.isDiskShort(directory) ? .diskShort : nil
        }
    }

    deinit {
        self.task.withLock { $0 }?.cancel()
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
