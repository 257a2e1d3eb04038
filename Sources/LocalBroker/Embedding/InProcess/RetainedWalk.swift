import NIOCore
import Protocol

/// Iterates over the retained messages that match any of several filters, in chunks. Each topic appears once.
struct RetainedWalk: Sendable {
    enum Step {
        case message(Message)
        /// No message is available yet. The caller should yield before it continues.
        case pause
        case end
    }

    /// The limit on lookups in `begin`. A filter may skip many messages without a match.
    private static let lookupsMax: Int = 16

    private let filters: [[UInt8]]
    /// The current filter, and the start of its next chunk.
    private var index = 0
    private var cursor = RetainedCursor.start
    private var found: ArraySlice<RetainedEntry> = []

    /// - Parameter filters: valid topic filters.
    init(_ filters: [[UInt8]]) {
        self.filters = filters
    }

    /// Reads the first chunks immediately, so that a small result excludes messages that are retained later.
    mutating func begin(in shared: BrokerShared) {
        for _ in 0..<Self.lookupsMax where self.found.count < RetainedDelivery.chunkCount {
            self.readPart(of: shared)
        }
    }

    mutating func next(in shared: BrokerShared) -> Step {
        while let entry = self.found.popFirst() {
            if let message = Message(entry, nowMilliseconds: shared.nowMilliseconds) { return .message(message) }
        }
        guard self.index < self.filters.count else { return .end }
        self.readPart(of: shared)
        return .pause
    }

    private mutating func readPart(of shared: BrokerShared) {
        guard self.index < self.filters.count else { return }
        let part = shared.retainedMessages(
            filter: self.filters[self.index],
            from: self.cursor,
            limit: RetainedDelivery.chunkCount,
            nowMilliseconds: shared.nowMilliseconds
        )
        let earlier = self.filters[..<self.index]
        self.found += part.entries.filter { entry in
            entry.withTopic { topic in
                !earlier.contains { $0.withUnsafeBytes { TopicFilter.matches(filter: $0, topic: topic) } }
            }
        }
        if part.next == nil { self.index += 1 }
        self.cursor = part.next ?? .start
    }
}

extension BrokerShared {
    /// The time on the broker's clock. It can be read from any thread.
    var nowMilliseconds: UInt64 { self.clock.milliseconds(at: .now()) }
}
