import Dispatch
import Logging
import NIOCore
import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Makes SIGTERM and SIGINT stop the node at any point after launch. They are handled on a separate thread, so they
/// work even while the node is blocked.
final class StopSignals: Sendable {
    private struct State {
        var requests = StopRequests()
        /// Stops the node gracefully; nil until that is possible.
        var stop: (@Sendable () -> Void)?
        var isStopWanted = false
        var drain: Task<Void, Never>?
        var isDrainOver = false
    }

    private static let numbers = [SIGTERM, SIGINT]

    private let log: LogStream
    private let logger = Logger(label: "dunlin")
    private let queue = DispatchQueue(label: "dunlin.signals")
    private let state = Mutex(State())

    /// Makes SIGTERM and SIGINT exit the process with status 0, until a `StopSignals` instance installs its handlers.
    /// Without a handler, the first process of a container would ignore these signals.
    static func exitAtOnce() {
        for number in Self.numbers { signal(number) { _ in _exit(0) } }
    }

    init(log: LogStream) {
        self.log = log
    }

    /// Handles the signals from now on, until the process ends.
    func install() {
        for number in Self.numbers {
            #if canImport(Darwin)
            signal(number, SIG_IGN)
            #endif
            let source = DispatchSource.makeSignalSource(signal: number, queue: self.queue)
            source.setEventHandler {
                // Capturing the source keeps it alive for as long as its handler exists.
                withExtendedLifetime(source) { self.onSignal(number) }
            }
            source.resume()
        }
    }

    private func onSignal(_ number: CInt) {
        self.perform(self.state.withLock { $0.requests.onSignal(now: .now()) }, status: 128 + number)
    }

    /// Stops the node, as a first signal would.
    func requestStop() {
        self.perform(self.state.withLock { $0.requests.onCommand() }, status: 0)
    }

    private func perform(_ action: StopRequests.Action?, status: CInt) {
        switch action {
        case nil: break
        case .exit:
            self.logger.notice("received a stop signal during startup; exiting")
            self.exit(0)
        case .stop:
            let stop = self.state.withLock { state in
                state.isStopWanted = true
                return state.stop
            }
            stop?()
        case .endDrain:
            self.logger.notice("received a second stop signal; skipping the drain; a third signal exits immediately")
            let drain = self.state.withLock { state in
                state.isDrainOver = true
                return state.drain
            }
            drain?.cancel()
        case .abandon:
            self.logger.warning("received a third stop signal; exiting before shutdown is complete")
            self.exit(status)
        }
    }

    /// Does not wait for other threads, which may be blocked.
    private func exit(_ status: CInt) -> Never {
        self.log.finish()
        _exit(status)
    }

    /// Ends the process as a crash would, so that other nodes take over. A thread may be blocked by the disk.
    ///
    /// - Parameter restarting: whether to run the program again, unless a stop has been requested.
    func abort(restarting: Bool) -> Never {
        self.log.finish()
        if restarting, !self.state.withLock(\.isStopWanted) { ProcessExit.restart() }
        ProcessExit.closeSockets()
        _exit(1)
    }

    // MARK: The node

    /// Records that peers now know of this node, which must therefore stop gracefully from now on.
    func onKnown() {
        self.state.withLock { $0.requests.onKnown() }
    }

    /// Sets the closure that stops the node. The closure is called at once if a stop has already been requested.
    func onStop(_ stop: @escaping @Sendable () -> Void) {
        let isWanted = self.state.withLock { state in
            state.stop = stop
            return state.isStopWanted
        }
        if isWanted { stop() }
    }

    /// Drains the clients in a task that a second stop signal cancels.
    func drain(_ body: @escaping @Sendable () async -> Void) async {
        let task = Task { await body() }
        let isOver = self.state.withLock { state in
            state.drain = task
            return state.isDrainOver
        }
        if isOver { task.cancel() }
        await task.value
    }
}
