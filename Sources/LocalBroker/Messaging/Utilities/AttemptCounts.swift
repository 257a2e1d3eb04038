import NIOCore

/// Counts failed attempts by hashed key, for a bounded number of keys.
struct AttemptCounts: Sendable {
    typealias Attempts = (count: Int, last: NIODeadline)

    private static let generationSize: Int = 4_096

    private var recent: [UInt64: Attempts] = [:]
    private var older: [UInt64: Attempts] = [:]

    subscript(key: UInt64) -> Attempts? { self.recent[key] ?? self.older[key] }

    mutating func add(_ key: UInt64, now: NIODeadline) -> Attempts {
        let attempts: Attempts = ((self[key]?.count ?? 0) + 1, now)
        if self.recent.count >= Self.generationSize { self.older = exchange(&self.recent, with: [:]) }
        self.recent[key] = attempts
        return attempts
    }

    mutating func remove(_ key: UInt64) {
        (self.recent[key], self.older[key]) = (nil, nil)
    }
}
