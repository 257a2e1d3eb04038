import Dispatch
import NIOCore
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Feeds systemd's watchdog for as long as the event loops respond, so that it restarts a node that hangs.
///
/// The watchdog depends on neither the disk nor the tasks of the process, and watches no loop while the node starts or
/// stops. A node that restarts itself to repair its database is therefore not interrupted.
final class ServiceWatchdog: Sendable {
    private struct State {
        var loops: [any EventLoop] = []
        /// The number of loops that have not run their last probe.
        var pending: Int = 0
    }

    private let socket: String
    private let interval: DispatchTimeInterval
    private let queue = DispatchQueue(label: "dunlin.watchdog")
    private let state = Mutex(State())

    /// Starts feeding the watchdog until the process exits. Returns nil unless a service manager has enabled a watchdog
    /// for this process.
    init?() {
        let environment: [String: String] = ProcessInfo.processInfo.environment
        let process: String = "\(ProcessInfo.processInfo.processIdentifier)"
        guard let socket: String = environment["NOTIFY_SOCKET"],
            environment["WATCHDOG_PID", default: process] == process,
            let microseconds = Int(environment["WATCHDOG_USEC"] ?? ""), microseconds > 0
        else { return nil }
        self.socket = socket
        self.interval = .milliseconds(min(max(microseconds / 8_000, 10), 60_000))
        self.queue.async { self.feed() }
    }

    /// Replaces the loops that must respond. They must not be shut down before the next call.
    func watch(_ loops: [any EventLoop]) {
        self.state.withLock { $0.loops = loops }
    }

    private func feed() {
        let isResponsive: Bool = self.state.withLock { (state) -> Bool in
            guard state.pending == 0 else { return false }
            state.pending = state.loops.count
            for loop in state.loops { loop.execute { self.state.withLock { $0.pending -= 1 } } }
            return true
        }
        // A socket that does not work is reported when the node is ready.
        if isResponsive { _ = ServiceNotification.send("WATCHDOG=1", to: self.socket) }
        self.queue.asyncAfter(deadline: .now() + self.interval) { self.feed() }
    }
}
