import NIOCore

/// Lets a steady stream of small outgoing messages share writes, and therefore packets and acknowledgements.
///
/// Like Nagle's algorithm, it waits only while a message is unacknowledged. It never delays a backlog, which fills the
/// window, or an occasional message.
struct WriteCoalescing {
    static let delay: TimeAmount = .milliseconds(5)
    /// A local read of at least this many bytes is written at once, without waiting for more messages.
    private static let batchBytes: Int = 16 << 10

    /// When the wait ends, or the distant future if there is none.
    private(set) var deadline: NIODeadline = .distantFuture
    private var lastRead: NIODeadline?

    var isWaiting: Bool { self.deadline != .distantFuture }

    /// Bytes from the local broker have been processed.
    mutating func onRead(bytes: Int, inFlight: Int, window: Int, now: NIODeadline) {
        let isSteady: Bool = self.lastRead.map { now - $0 < Self.delay * 2 } ?? false
        let waits: Bool = isSteady && bytes < Self.batchBytes && inFlight < window / 2
        self.deadline = waits ? now + Self.delay : .distantFuture
        self.lastRead = now
    }

    /// - Parameter awaitsLocalAck: a handshake cannot continue until the local connection is read.
    mutating func update(inFlight: Int, awaitsLocalAck: Bool, now: NIODeadline) {
        if inFlight == 0 || awaitsLocalAck || now >= self.deadline { self.deadline = .distantFuture }
    }
}
