package import Logging
package import NIOCore
import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Musl)
import Musl
#elseif canImport(Darwin)
import Darwin
#endif

/// Pauses a listener while no connection can be accepted, because the process or the system has too many open files.
///
/// New connections wait in the system's backlog meanwhile, and keep the listener readable. Without a pause its event
/// loop would try to accept again and again, and do nothing else.
package final class AcceptPause: ChannelDuplexHandler {
    package typealias InboundIn = any Channel
    package typealias OutboundIn = Never

    /// The time between two attempts.
    private static let pauseTime = TimeAmount.milliseconds(200)

    private let logger: Logger
    private var isPaused = false

    package init(logger: Logger) {
        self.logger = logger
    }

    /// Adds a pause handler to a listener that is about to be opened. The pause handler must be closer to the socket
    /// than any handler that requests reads.
    package static func add(to listener: any Channel, logger: Logger) throws {
        try listener.pipeline.syncOperations.addHandler(AcceptPause(logger: logger))
    }

    package func read(context: ChannelHandlerContext) {
        if !self.isPaused { context.read() }
    }

    package func errorCaught(context: ChannelHandlerContext, error: any Error) {
        guard let shortage = (error as? IOError).flatMap({ AcceptShortage($0.errnoCode) }) else {
            return context.fireErrorCaught(error)
        }
        if AcceptShortage.isNew(now: context.eventLoop.now) { self.logger.error("\(shortage.text)") }
        guard !self.isPaused else { return }
        self.isPaused = true
        // Withholding the next read request is not enough, because the failed read is still pending. The two
        // `setOption` calls throw only if the listener has been closed.
        try? context.channel.syncOptions?.setOption(.autoRead, value: false)
        context.eventLoop.assumeIsolated().scheduleTask(in: Self.pauseTime) {
            self.isPaused = false
            try? context.channel.syncOptions?.setOption(.autoRead, value: true)
        }
    }
}

@available(*, unavailable)
extension AcceptPause: Sendable {}

/// The shortage that keeps a listener from accepting connections.
enum AcceptShortage: Equatable {
    case filesOfProcess
    case filesOfSystem
    case memory

    /// Shortages that follow each other within this time are logged only once.
    private static let distance = TimeAmount.seconds(60)
    /// The time of the last shortage. It is common to all listeners, because a shortage affects them all.
    private static let last = Mutex<NIODeadline?>(nil)

    /// Nil if the error concerns only one connection, or the listener itself.
    init?(_ number: CInt) {
        switch number {
        case EMFILE: self = .filesOfProcess
        case ENFILE: self = .filesOfSystem
        case ENOBUFS, ENOMEM: self = .memory
        default: return nil
        }
    }

    /// The text for the log, with advice.
    var text: String {
        let consequence = "new connections wait until others close"
        return switch self {
        case .filesOfProcess:
            """
            process open file limit reached (\(FileDescriptors.limit.map(String.init) ?? "unknown")); \
            \(consequence); raise the limit (ulimit -n, LimitNOFILE= in a systemd unit, --ulimit nofile= for a \
            container)
            """
        case .filesOfSystem:
            "system open file limit reached; \(consequence); raise the limit (sysctl fs.file-max)"
        case .memory: "not enough system memory to accept connections; new connections wait"
        }
    }

    /// Records a shortage. Returns whether it is the first one in a while.
    static func isNew(now: NIODeadline) -> Bool {
        self.last.withLock { last in
            defer { last = now }
            return self.isNew(after: last, now: now)
        }
    }

    static func isNew(after last: NIODeadline?, now: NIODeadline) -> Bool {
        last.map { now - $0 > self.distance } ?? true
    }
}
