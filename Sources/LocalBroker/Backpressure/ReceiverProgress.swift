import NIOCore

/// How much a client has taken since it connected, and whether it is slow enough for backpressure.
struct ReceiverProgress {
    private var byteCongestion = Congestion()
    private(set) var bytes: UInt64 = 0
    /// When it last took something that was written to it.
    private(set) var lastTaken: NIODeadline
    private(set) var messages: UInt64 = 0
    private var messageCongestion = Congestion()

    init(now: NIODeadline) {
        self.lastTaken = now
    }

    /// The result of the last `update`.
    var slowsPublishers: Bool { self.byteCongestion.isSlowing || self.messageCongestion.isSlowing }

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

    /// Returns whether the session's queue calls for backpressure.
    ///
    /// - Parameter isWriting: bytes will be written at the end of this tick. That counts as progress, so that a client
    ///   that was idle before a burst does not seem to be stuck.
    @inline(__always)
    mutating func update(
        queued: (bytes: Int, count: Int),
        limit: (bytes: Int, count: Int),
        isWriting: @autoclosure () -> Bool,
        now: NIODeadline
    ) -> Bool {
        let last: NIODeadline = self.lastTaken
        let hasManyBytes: Bool = self.byteCongestion.update(
            backlog: queued.bytes,
            limit: limit.bytes,
            taken: self.bytes,
            lastTaken: isWriting() ? now : last,
            now: now
        )
        let hasManyMessages: Bool = self.messageCongestion.update(
            backlog: queued.count,
            limit: limit.count,
            taken: self.messages,
            lastTaken: isWriting() ? now : last,
            now: now
        )
        return hasManyBytes || hasManyMessages
    }
}
