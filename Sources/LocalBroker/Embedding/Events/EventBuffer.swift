import NIOCore
import Protocol

/// One consumer's unread events, with the counts of dropped ones. It is not synchronized.
struct EventBuffer {
    private let limits: FeedBuffer
    private var events = CircularBuffer<(event: BrokerEvent, bytes: Int)>(initialCapacity: 1)
    private var bytes = 0
    /// The numbers of events dropped before the first buffered event and after the last one.
    private var lostBefore = 0
    private var lostAfter = 0

    init(_ limits: FeedBuffer) {
        self.limits = limits
    }

    mutating func add(_ event: BrokerEvent) {
        let size = event.memory
        while !self.hasRoom(for: size) {
            guard self.limits.whenFull != .dropNewest else {
                self.lostAfter += 1
                return
            }
            self.bytes -= self.events.removeFirst().bytes
            self.lostBefore += 1
        }
        if self.lostAfter > 0 {
            self.events.append((.missed(self.lostAfter), 0))
            self.lostAfter = 0
        }
        self.events.append((event, size))
        self.bytes += size
    }

    /// An empty buffer accepts an event of any size.
    private func hasRoom(for size: Int) -> Bool {
        self.events.isEmpty || self.events.count < self.limits.count && self.bytes + size <= self.limits.bytes
    }

    /// Removes and returns the next event, or nil if there is none.
    mutating func next() -> BrokerEvent? {
        if self.lostBefore > 0 {
            defer { self.lostBefore = 0 }
            return .missed(self.lostBefore)
        }
        if let (event, bytes) = self.events.popFirst() {
            self.bytes -= bytes
            return event
        }
        guard self.lostAfter > 0 else { return nil }
        defer { self.lostAfter = 0 }
        return .missed(self.lostAfter)
    }
}

extension BrokerEvent {
    /// The size of an event without its strings and payload.
    private static let fixedBytes = 128

    /// The approximate memory that the event retains, in bytes.
    var memory: Int {
        let bytes =
            switch self {
            case .connected(let client), .disconnected(let client, _), .refused(let client, _): client.memory
            case .sessionEnded(let text, _), .retained(let text): text.utf8.count
            case .subscribed(let client, let subscription): client.utf8.count + subscription.filter.utf8.count
            case .unsubscribed(let client, let filter): client.utf8.count + filter.utf8.count
            case .published(let message, let client), .unrouted(let message, let client),
                .acknowledged(let message, let client):
                client.utf8.count + message.topic.utf8.count + message.payload.readableBytes + message.properties.memory
            case .dropped(let messages): messages.clientID.utf8.count
            case .missed: 0
            }
        return Self.fixedBytes + bytes
    }
}
