import NIOCore
import Protocol

/// Decides when a bridge subscribes again to fetch the remote broker's retained messages, and recognizes those messages
/// when they arrive.
///
/// Stored retained messages look like newly published ones. The subscription therefore waits until a resumed session's
/// backlog has arrived. After that, the first retained message of each topic is the stored one.
struct RetainedRefresh {
    private static let quietTime: TimeAmount = .seconds(1)
    /// On a busy link, the subscription is postponed beyond this time only while retained messages keep arriving.
    private static let busyTime: TimeAmount = .seconds(5)
    private static let waitMax: TimeAmount = .seconds(60)
    /// The stored messages are complete when none has arrived for this long.
    private static let replayGap: TimeAmount = .seconds(3)
    /// The maximum number of topics in one replay of stored messages. Live messages on new topics look like stored
    /// ones, and must not prolong the replay forever.
    private static let topicsMax: Int = 1_000_000

    private var waitingSince: NIODeadline?
    private var lastMessage: NIODeadline = .distantPast
    private var lastRetained: NIODeadline = .distantPast
    private var replayEnd: NIODeadline = .distantFuture
    /// The filters whose stored messages are arriving.
    private var granted: [RuleFilter] = []
    /// How many retained messages each topic has had, by its hash.
    private var arrivals: [UInt64: Int] = [:]

    var deadline: NIODeadline { min(self.subscriptionTime, self.replayEnd) }

    private var subscriptionTime: NIODeadline {
        guard let start: NIODeadline = self.waitingSince, self.replayEnd == .distantFuture else {
            return .distantFuture
        }
        let quiet: NIODeadline = max(start, self.lastMessage) + Self.quietTime
        return min(quiet, max(start, self.lastRetained) + Self.busyTime, start + Self.waitMax)
    }

    mutating func request(now: NIODeadline) {
        self.waitingSince = self.waitingSince ?? now
    }

    /// Returns true once when it is time to subscribe.
    mutating func takeDueSubscription(now: NIODeadline) -> Bool {
        guard now >= self.subscriptionTime else { return false }
        self.waitingSince = nil
        return true
    }

    mutating func onSubscribing(now: NIODeadline) {
        self.replayEnd = now + Self.replayGap
    }

    mutating func onGranted(_ filter: String, now: NIODeadline) {
        self.granted.append(RuleFilter(filter))
        self.replayEnd = now + Self.replayGap
    }

    /// Part of a large packet has arrived, which may be followed by more of the backlog or of the stored messages.
    mutating func onLargePacket(now: NIODeadline) {
        (self.lastMessage, self.lastRetained) = (now, now)
        if self.replayEnd != .distantFuture { self.replayEnd = now + Self.replayGap }
    }

    /// Returns whether the message is a stored one.
    mutating func onPublish(_ view: PublishView, in bytes: RawSpan, now: NIODeadline) -> Bool {
        if view.qos != .atMostOnce {
            self.lastMessage = now
            if view.retain { self.lastRetained = now }
        }
        guard view.retain, !self.granted.isEmpty, !view.payload.isEmpty else { return false }
        // The remote broker sends one copy of a retained message for each matching subscription. `matches` does not
        // keep the pointer.
        let occurrences: Int = bytes.extracting(view.topic).withUnsafeBytes { topic in
            self.granted.count { $0.matches(topic) }
        }
        let topic: UInt64 = LoopDetector.hash(view.topic, in: bytes, seed: 0)
        guard self.arrivals[topic, default: 0] < occurrences, self.arrivals.count < Self.topicsMax else { return false }
        self.arrivals[topic, default: 0] += 1
        self.replayEnd = now + Self.replayGap
        return true
    }

    /// Returns true once when the stored messages are complete.
    mutating func takeEnd(awaitsSubAck: Bool, now: NIODeadline) -> Bool {
        guard now >= self.replayEnd else { return false }
        self.replayEnd = awaitsSubAck ? now + Self.replayGap : .distantFuture
        if !awaitsSubAck { (self.granted, self.arrivals) = ([], [:]) }
        return !awaitsSubAck
    }
}
