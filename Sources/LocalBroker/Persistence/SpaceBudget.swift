/// Tracks the disk space available for new messages between measurements, and decides when storage counts as full.
struct SpaceBudget: Sendable {
    private static let measurementLifetime: Duration = .milliseconds(100)
    /// With this much credit, the volume is unlikely to fill up soon, and a measurement lasts longer.
    private static let ampleCredit: Int = 1 << 30
    private static let ampleLifetime: Duration = .milliseconds(900)
    /// How long a refusal keeps storage marked as full. Without a limit, a message that can never fit would do so
    /// indefinitely.
    private static let refusalLifetime: Duration = .seconds(60)

    /// Nil if space is not limited.
    private var space: DiskSpace?
    private var measuredAt: ContinuousClock.Instant?
    /// Estimated bytes that are submitted, accepted for the next write, and written since the last measurement.
    private var submitted: Int = 0
    private var accepted: Int = 0
    private var written: Int = 0
    private var hasWritten: Bool = false
    private var hasBacklog: Bool = false
    private var refusal: (bytes: Int, time: ContinuousClock.Instant)?
    private(set) var isFull: Bool = false

    /// The number of bytes that the writer may still accept.
    var available: Int {
        guard let space = self.space else { return .max }
        return max(0, space.writable - self.accepted - self.written)
    }

    /// The largest message that a publisher may add. The margin covers messages that shards have not yet submitted.
    var credit: Int {
        guard self.space != nil else { return .max }
        return self.hasBacklog ? 0 : max(0, self.available - self.submitted - self.margin)
    }

    /// Whether deletions have freed at least the size of the reserve. Waiting is then unlikely to free enough for a
    /// transaction that still does not fit, so that transaction may be split.
    var hasReusableSpace: Bool { self.space.map { $0.reusable >= $0.reserve } ?? false }

    private var margin: Int { (self.space?.reserve ?? 0) / 8 }

    func needsMeasurement(now: ContinuousClock.Instant) -> Bool {
        guard let space = self.space, let measuredAt = self.measuredAt else { return true }
        if self.hasWritten, self.isFull || self.credit < space.reserve { return true }
        let lifetime: Duration = self.credit >= Self.ampleCredit ? Self.ampleLifetime : Self.measurementLifetime
        // Another program may have filled the volume. The margin limits how much of the reserve this can cost.
        return self.submitted + self.written > self.margin || now - measuredAt >= lifetime
    }

    mutating func onSubmitted(bytes: Int) {
        self.submitted += bytes
    }

    /// The writer has taken submissions, and has accepted some bytes from them or from the backlog.
    mutating func onTaken(submitted: Int, accepted: Int, hasBacklog: Bool) {
        self.submitted -= submitted
        self.accepted += accepted
        self.hasBacklog = hasBacklog
        if hasBacklog { self.isFull = true }
    }

    /// Everything that was accepted has been written or cancelled.
    mutating func onWritten() {
        self.written += self.accepted
        self.accepted = 0
        self.hasWritten = true
    }

    mutating func onRefused(bytes: Int, now: ContinuousClock.Instant) {
        self.refusal = (bytes, now)
        self.isFull = true
    }

    mutating func onMeasured(_ space: DiskSpace, now: ContinuousClock.Instant) {
        self.space = space
        self.measuredAt = now
        self.written = 0
        self.hasWritten = false
        if let refusal = self.refusal, now - refusal.time >= Self.refusalLifetime { self.refusal = nil }
        if space.writable <= self.margin {
            self.isFull = true
        } else if self.credit >= self.margin + (self.refusal?.bytes ?? 0) {
            self.isFull = false
            self.refusal = nil
        }
    }
}

/// An upper estimate of the disk space that new messages need.
struct SpaceEstimate {
    private static let pageBytes: Int = 4096
    private static let deliveryBytes: Int = 48

    private(set) var bytes: Int = 0
    private var lastMessage: UInt64?
    /// The large messages that have been counted. Their deliveries can alternate with those of others.
    private var largeMessages: Set<UInt64> = []

    /// The disk space for a row of this length. A row can leave as much of a page unused as it occupies.
    static func row(_ length: Int) -> Int { length + min(length, Self.pageBytes) + 16 }

    static func total(of entries: [JournalEntry]) -> Int {
        var estimate = SpaceEstimate()
        for entry in entries { estimate.add(entry) }
        return estimate.bytes
    }

    mutating func add(_ entry: JournalEntry) {
        switch entry {
        case .enqueue(let delivery, let record):
            self.bytes += Self.deliveryBytes
            if delivery.message != self.lastMessage,
                record.count < SharedPayload.bytesMin || self.largeMessages.insert(delivery.message).inserted
            {
                self.bytes += Self.row(record.count)
            }
            self.lastMessage = delivery.message
        case .put(.retained(let value)) where !value.record.isEmpty:
            self.bytes += Self.row(value.topic.count + value.record.count) + Self.row(value.topic.count)
        default: break
        }
    }
}
