import NIOCore

/// Bounds the memory of upgraded QoS 0 messages that are waiting to be stored. Their publishers wait for no
/// acknowledgement, and can be much faster than the disk.
struct UnstoredBacklog {
    /// Storage is asked for a confirmation after this many bytes.
    static let stepBytes: Int = 256 << 10
    static let highBytes: Int = 2 << 20
    static let bytesMax: Int = 48 << 20
    /// The memory that the journal needs for a message in addition to its record.
    static let overheadBytes: Int = 200
    /// How long publishers are slowed down while storage makes no progress. The limit keeps a failing disk from
    /// blocking them.
    static let timeout: TimeAmount = .seconds(5)

    private var requested: Int = 0
    private var unrequested: Int = 0
    private var lastProgress: NIODeadline = .distantPast

    var isHigh: Bool { self.requested >= Self.highBytes }
    var isFull: Bool { self.requested >= Self.bytesMax }

    func slowsPublishers(now: NIODeadline) -> Bool { self.isHigh && now < self.lastProgress + Self.timeout }

    /// - Returns: the byte count to pass to `onStored` when storage confirms the messages so far; nil until another
    ///   `stepBytes` have accumulated.
    mutating func add(size: Int, now: NIODeadline) -> Int? {
        self.unrequested += size + Self.overheadBytes
        guard self.unrequested >= Self.stepBytes else { return nil }
        if self.requested == 0 { self.lastProgress = now }
        self.requested += self.unrequested
        return exchange(&self.unrequested, with: 0)
    }

    mutating func onStored(_ bytes: Int, now: NIODeadline) {
        self.requested -= bytes
        self.lastProgress = now
    }
}
