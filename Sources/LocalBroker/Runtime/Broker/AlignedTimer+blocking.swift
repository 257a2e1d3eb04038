package import NIOCore
import NIOPosix
package import Support
import Synchronization

extension AlignedTimer {
    /// Repeats work that may block, such as reading a file, on the thread pool. A run is skipped if the previous run
    /// has not finished.
    package static func blocking(
        on loop: any EventLoop,
        every interval: TimeAmount,
        _ body: @escaping @Sendable () -> Void
    ) -> AlignedTimer {
        let isRunning = Atomic(false)
        return AlignedTimer(on: loop, every: interval) {
            guard !isRunning.exchange(true, ordering: .acquiring) else { return }
            NIOThreadPool.singleton.submit { state in
                if state == .active { body() }
                isRunning.store(false, ordering: .releasing)
            }
        }
    }
}
