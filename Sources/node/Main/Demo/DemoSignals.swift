import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Records the signals that stop the demo, which its loops poll for.
enum DemoSignals {
    private static let pending: Atomic<CInt> = Atomic(0)
    private static let pauseMicroseconds: useconds_t = 20_000

    static func install() {
        // Initializes the variable, which is not allowed in a signal handler.
        _ = Self.take()
        for number in [SIGINT, SIGTERM, SIGHUP, SIGQUIT] {
            signal(number) { DemoSignals.pending.store($0, ordering: .relaxed) }
        }
        signal(SIGPIPE, SIG_IGN)
        // If the parent had this signal ignored, the exit statuses of child processes would be discarded.
        signal(SIGCHLD, SIG_DFL)
    }

    /// The stop signal that has arrived since the last call, if any.
    static func take() -> CInt? {
        let number = Self.pending.exchange(0, ordering: .relaxed)
        return number == 0 ? nil : number
    }

    /// Sleeps for one polling interval, and then does the same as `take`.
    static func pause() -> CInt? {
        usleep(Self.pauseMicroseconds)
        return Self.take()
    }
}
