import NIOCore

/// How much a client has consumed since it connected, and whether it is slow enough for backpressure.
struct ReceiverProgress {
    private var byteCongestion = Congestion()
    private(set) var bytes: UInt64 = 0
    /// When the client's socket last accepted bytes.
    private(set) var lastTaken: NIODeadline
    private(set) var messages: UInt64 = 0
    var pacing = QueuePacing()

    init(now: NIODeadline) {
        self.lastTaken = now
    }

    mutating func onTaken(bytes: Int, now: NIODeadline) {
        self.bytes &+= UInt64(bytes)
        self.lastTaken = now
    }

    mutating func onMessageSent() { self.messages &+= 1 }

    /// Returns whether the send buffer calls for backpressure.
    @inline(__always)
    mutating func update(unsentBytes: Int, limit: Int, now: NIODeadline) -> Bool {
        let last: NIODeadline = self.lastTaken
        return self.byteCongestion.update(
            backlog: unsentBytes,
            limit: limit,
            taken: self.bytes,
            lastTaken: last,
            now: now
        )
    }
}
