package import Logging
package import NIOCore
import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Pauses a listener while only its `DescriptorReserve` is left, or the system cannot accept a connection.
///
/// New connections wait in the system's backlog meanwhile, and keep the listener readable. Without a pause its event
/// loop would try to accept again and again, and do nothing else.
package final class AcceptPause: ChannelDuplexHandler {
    package typealias InboundIn = any Channel
    package typealias OutboundIn = Never

    /// The time between two attempts.
    private static let pauseTime = TimeAmount.milliseconds(200)

    /// The most connections that are accepted before the event loop does other work.
    private static let batchMax: Int = 64

    private let reserve: DescriptorReserve
    private let logger: Logger
    private var isPaused = false
    /// The descriptors claimed for the current batch, and how many connections it has accepted.
    private var claimed: Int = 0
    private var accepted: Int = 0

    private init(reserve: DescriptorReserve, logger: Logger) {
        self.reserve = reserve
        self.logger = logger
    }

    /// Adds a pause handler to a listener that is about to be opened. The pause handler must be closer to the socket
    /// than any handler that requests reads.
    package static func add(to listener: any Channel, leaving reserve: DescriptorReserve, logger: Logger) throws {
        // The first batch may begin without a read request, and so without a claim.
        try listener.syncOptions?.setOption(.maxMessagesPerRead, value: 1)
        try listener.pipeline.syncOperations.addHandler(AcceptPause(reserve: reserve, logger: logger))
    }

    package func handlerRemoved(context: ChannelHandlerContext) {
        self.reserve.release(exchange(&self.claimed, with: 0))
    }

    package func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.accepted += 1
        context.fireChannelRead(data)
    }

    package func read(context: ChannelHandlerContext) {
        guard !self.isPaused, context.channel.isActive else { return }
        // Batches grow only during a burst, so that an idle listener claims few descriptors.
        let wanted = min(Self.batchMax, max(1, 2 * exchange(&self.accepted, with: 0)))
        self.reserve.release(self.claimed)
        self.claimed = self.reserve.claim(upTo: wanted)
        guard self.claimed > 0 else { return self.pause(for: .filesOfProcess, context: context) }
        // This throws only if the listener has been closed.
        try? context.channel.syncOptions?.setOption(.maxMessagesPerRead, value: UInt(self.claimed))
        context.read()
    }

    package func errorCaught(context: ChannelHandlerContext, error: any Error) {
        guard let shortage = (error as? IOError).flatMap({ AcceptShortage($0.errnoCode) }) else {
            return context.fireErrorCaught(error)
        }
        self.pause(for: shortage, context: context)
    }

    private func pause(for shortage: AcceptShortage, context: ChannelHandlerContext) {
        if AcceptShortage.isNew(now: context.eventLoop.now) { self.logger.error("\(shortage.text)") }
        guard !self.isPaused else { return }
        self.isPaused = true
        // Withholding the next read request is not enough, because a failed read is still pending. The two
        // `setOption` calls throw only if the listener has been closed.
        try? context.channel.syncOptions?.setOption(.autoRead, value: false)
        context.eventLoop.assumeIsolated().scheduleTask(in: Self.pauseTime) {
            self.isPaused = false
            self.read(context: context)
            // Turning the option on starts a read that no handler can withhold, so the claim comes first.
            if !self.isPaused { try? context.channel.syncOptions?.setOption(.autoRead, value: true) }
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
