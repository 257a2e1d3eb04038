/// The condition of a database's disk. A full disk counts as working.
package enum StorageHealth: Sendable, Equatable {
    case working
    /// Reads or writes have failed, or have not returned, for this long.
    case failing(reason: String, duration: Duration)
    /// Part of the database is corrupt. Opening it again repairs it.
    case corrupt(reason: String)

    package var reason: String? {
        switch self {
        case .working: nil
        case .failing(let reason, _), .corrupt(let reason): reason
        }
    }
}

/// Derives `StorageHealth` from a database's calls and their results. A call may be blocked, so its duration is
/// computed when the health is read.
struct HealthTracker: Sendable {
    enum Operation: Sendable {
        case read
        case write
        case checkpoint
    }

    private struct Fault: Sendable {
        let since: ContinuousClock.Instant
        var last: ContinuousClock.Instant
        var reason: String
    }

    /// How long a call may take before the disk counts as failing. A slow memory card can stall for several seconds.
    private static let callTimeMax: Duration = .seconds(10)
    /// The write rate that is assumed when calculating the extra time allowed for a large write.
    private static let slowestBytesPerSecond: Int = 1 << 20
    /// How long a read fault counts. A failed read is retried every second while its data is needed, but nothing
    /// reports when the data is no longer needed.
    private static let readFaultLifetime: Duration = .seconds(5)

    private var faults: [Operation: Fault] = [:]
    /// The start of the current call, postponed by the extra time allowed for a large write.
    private var callStart: ContinuousClock.Instant?
    var corruption: String?

    func hasFault(_ operation: Operation) -> Bool { self.faults[operation] != nil }

    mutating func onCallStarted(bytes: Int, now: ContinuousClock.Instant) {
        self.callStart = bytes < Self.slowestBytesPerSecond ? now : now + .seconds(bytes / Self.slowestBytesPerSecond)
    }

    mutating func onCallEnded() {
        self.callStart = nil
    }

    mutating func onSuccess(_ operation: Operation) {
        if !self.faults.isEmpty { self.faults[operation] = nil }
    }

    mutating func onFailure(_ operation: Operation, reason: String, now: ContinuousClock.Instant) {
        self.faults[operation] = Fault(since: self.fault(operation, now)?.since ?? now, last: now, reason: reason)
    }

    func health(at now: ContinuousClock.Instant) -> StorageHealth {
        if let reason: String = self.corruption { return .corrupt(reason: reason) }
        var current: [Fault] = [Operation.write, .read, .checkpoint].compactMap { self.fault($0, now) }
        if let start: ContinuousClock.Instant = self.callStart, now - start >= Self.callTimeMax {
            current.append(Fault(since: start, last: now, reason: "the disk does not respond"))
        }
        guard let oldest: Fault = current.min(by: { $0.since < $1.since }) else { return .working }
        return .failing(reason: oldest.reason, duration: now - oldest.since)
    }

    private func fault(_ operation: Operation, _ now: ContinuousClock.Instant) -> Fault? {
        self.faults[operation].flatMap { operation == .read && now - $0.last > Self.readFaultLifetime ? nil : $0 }
    }
}
