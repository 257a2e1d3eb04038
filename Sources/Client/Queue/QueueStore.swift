import Logging
import NIOCore
import NIOPosix
import Support

/// Writes the log of a queue, one batch after the other. Owned by the client's event loop, which never waits for the
/// disk.
final class QueueStore {
    /// The delay before a failed write is retried, for example on a full disk.
    private static let pause = TimeAmount.seconds(1)

    private let files: QueueFiles
    private let eventLoop: any EventLoop
    private let logger: Logger
    private(set) var isWriting = false
    /// Called when the current write has finished. It is set when the client stops.
    private var onIdle: (() -> Void)?
    /// Callbacks that wait for the changes so far to reach the disk.
    var waiters: [@Sendable (Bool) -> Void] = []

    init(_ files: QueueFiles, on eventLoop: any EventLoop, _ logger: Logger) {
        self.files = files
        self.eventLoop = eventLoop
        self.logger = logger
    }

    /// - Parameter whenDone: called when the batch is on disk. No other batch may be written until then.
    func write(_ batch: QueueLog.Batch, whenDone: @escaping () -> Void) {
        self.isWriting = true
        let waiters = self.takeWaiters()
        self.tryToWrite(batch, isRepeated: false) { isStored in
            self.isWriting = false
            for waiter in waiters { waiter(isStored) }
            if let onIdle = self.onIdle { onIdle() } else { whenDone() }
        }
    }

    func takeWaiters() -> [@Sendable (Bool) -> Void] { exchange(&self.waiters, with: []) }

    private func tryToWrite(_ batch: QueueLog.Batch, isRepeated: Bool, whenDone: @escaping (Bool) -> Void) {
        self.attempt(batch).assumeIsolated().whenComplete { result in
            guard case .failure(let error) = result else { return whenDone(true) }
            if !isRepeated {
                self.logger.error("queue write failed: \(plainDescription(of: error)); sending is paused; retrying")
            }
            guard self.onIdle == nil else { return whenDone(false) }
            self.eventLoop.assumeIsolated().scheduleTask(in: Self.pause) {
                self.tryToWrite(batch, isRepeated: true, whenDone: whenDone)
            }
        }
    }

    private func attempt(_ batch: QueueLog.Batch) -> EventLoopFuture<Void> {
        NIOThreadPool.singleton.runIfActive(eventLoop: self.eventLoop) { [files] in try files.write(batch) }
    }

    /// Writes the last batch, without retrying if that fails.
    ///
    /// - Returns: a future that completes when the files are closed.
    func close(_ batch: QueueLog.Batch?) -> EventLoopFuture<Void> {
        let closed = self.eventLoop.makePromise(of: Void.self)
        let write = {
            let waiters = self.takeWaiters()
            let writing = NIOThreadPool.singleton.runIfActive(eventLoop: self.eventLoop) { [files = self.files] in
                defer { files.end() }
                if let batch { try files.write(batch) }
            }
            writing.assumeIsolated().whenComplete { result in
                if case .failure(let error) = result {
                    self.logger.error(
                        """
                        final queue write failed: \(plainDescription(of: error)); the most recent messages were not \
                        saved to disk
                        """
                    )
                }
                for waiter in waiters { waiter((try? result.get()) != nil) }
                closed.succeed()
            }
        }
        if self.isWriting { self.onIdle = write } else { write() }
        return closed.futureResult
    }
}

@available(*, unavailable)
extension QueueStore: Sendable {}
