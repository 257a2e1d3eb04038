package import NIOCore

/// The thresholds at which links hand work to other event loops. A handoff costs two wake-ups, so small jobs stay on
/// the link loop. Batches grow when the link loop falls behind, so they reach the thresholds when it needs help.
package struct OffloadLimits: Sendable {
    /// The fewest messages that another loop is asked to match.
    package var messagesMin: Int = 32
    /// The fewest bytes that another loop is asked to compress.
    package var segmentBytesMin: Int = 12 << 10
    /// A connection uses segments once its large writes add up to this many bytes within `SegmentPolicy.period`.
    package var busyBytes: Int = 512 << 10
    /// The link loop does a job itself if another loop has not finished the job in time. The wait lasts between one and
    /// two times this value.
    package var timeout: TimeAmount = .milliseconds(100)

    package init() {}
}

/// Decides whether bytes are compressed as an independent segment or as part of the connection's stream.
///
/// Segments can be compressed in parallel, but compress less well because they cannot refer to earlier messages. Only a
/// busy connection therefore uses segments.
package struct SegmentPolicy: Sendable {
    package static let period: TimeAmount = .milliseconds(100)

    private let limits: OffloadLimits
    private var periodEnd: NIODeadline = .distantPast
    private var bytes: Int = 0
    private var busyUntil: NIODeadline = .distantPast

    package init(_ limits: OffloadLimits) {
        self.limits = limits
    }

    package mutating func isSegment(bytes count: Int, now: @autoclosure () -> NIODeadline) -> Bool {
        guard count >= self.limits.segmentBytesMin else { return false }
        let now: NIODeadline = now()
        if now >= self.periodEnd {
            self.periodEnd = now + Self.period
            self.bytes = 0
        }
        self.bytes += count
        if self.bytes >= self.limits.busyBytes { self.busyUntil = self.periodEnd + Self.period }
        return now < self.busyUntil
    }
}

/// Assigns jobs to event loops in turn. Loop 0, the link loop, also handles the sockets and the sequencing, so with N
/// loops it receives a job only in every Nth round.
package struct WorkerRotation: Sendable {
    /// A loop with this many unfinished jobs is skipped.
    package static let jobsMax: Int = 8

    private var unfinished: [Int]
    private var last: Int = 0
    private var round: Int = 0

    package init(loops: Int) {
        self.unfinished = Array(repeating: 0, count: loops)
    }

    /// The loop for the next job. Unless that is loop 0, call `onFinished` when the job has finished.
    package mutating func next() -> Int {
        for _ in self.unfinished.indices {
            self.last = (self.last + 1) % self.unfinished.count
            if self.last == 0 {
                self.round = (self.round + 1) % self.unfinished.count
                if self.round == 0 { return 0 }
            } else if self.unfinished[self.last] < Self.jobsMax {
                self.unfinished[self.last] += 1
                return self.last
            }
        }
        return 0
    }

    package mutating func onFinished(on loop: Int) {
        self.unfinished[loop] -= 1
    }
}

/// Suspends the matching of messages on other event loops for a while, if subscriptions change so often that the
/// results are out of date when they reach the link loop.
package struct MatchBackoff: Sendable {
    package static let skipsMax: Int = 32

    private var penalty: Int = 0
    private var skips: Int = 0

    package init() {}

    /// Whether to match the next group of messages in advance.
    package mutating func shouldTry() -> Bool {
        guard self.skips > 0 else { return true }
        self.skips -= 1
        return false
    }

    package mutating func onResult(isCurrent: Bool) {
        self.skips = isCurrent ? 0 : self.penalty
        self.penalty = isCurrent ? 0 : min(self.penalty + 1, Self.skipsMax)
    }
}
