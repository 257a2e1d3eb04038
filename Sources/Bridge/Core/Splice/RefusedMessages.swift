import NIOCore
import Protocol

/// The messages that the remote broker has refused on this connection. They stay in flight at the local broker.
///
/// A refusal may concern the message or the whole remote broker, as with a wrong ACL or an exhausted quota. Later
/// messages are sent to find out which. A refused message is blamed only if a later message is accepted and the first
/// is then refused again. Otherwise, the refused messages are retried in rounds with growing pauses. Each round begins
/// with the oldest message, to keep the order.
struct RefusedMessages {
    private struct Entry {
        let packetID: UInt16
        let size: Int
        /// Nil if `PoisonSearch` has skipped the message.
        var reason: ReasonCode?
        /// The message has been requested from the local broker for a retry, or has been sent again.
        var isRetrying: Bool = false
        /// The message was refused again in this round, before any message was accepted.
        var isLeading: Bool = false
        /// Another message has been accepted since this message was last refused.
        var isOvertaken: Bool = false
        /// The number of rounds in which the message was refused first (`isLeading`) and another message was then
        /// accepted. Such a round rules out a rate limit, which would let the first message pass.
        var strikes: Int = 0

        var mayBeTemporary: Bool { self.reason?.refusesMessage == false }
    }

    private static let firstPause: TimeAmount = .seconds(1)
    /// How long after a refusal later messages may still be sent. This time allows for the local broker's delay in
    /// supplying them.
    private static let lookaheadTime: TimeAmount = .milliseconds(100)
    /// Limits the total size of refused messages, because the local broker holds in-flight messages in memory.
    private static let bytesMax: Int = 8 << 20

    private let longestPause: TimeAmount
    private var entries: [Entry] = []
    private var bytes: Int = 0
    private var pause: TimeAmount = Self.firstPause
    private var nextRound: NIODeadline = .distantFuture
    private var rounds: Int = 0
    private var lastRefusal: NIODeadline = .distantPast
    private var lookaheadEnd: NIODeadline = .distantPast
    /// Limits the messages in flight after a refusal that may be temporary. It grows with each further refusal.
    private var lookaheadWindow: Int = .max
    /// Messages have been requested from the local broker, and must go before all others.
    var awaitsRetry: Bool = false
    /// If the oldest message is refused again, another refused message is retried next, because the remote broker may
    /// accept only some of them.
    private var triesAnother: Bool = false
    /// This flag and the next two describe the current round.
    private var hasAccepted: Bool = false
    private var hasNewRefusal: Bool = false
    private var hasThrottled: Bool = false

    init(longestPause: TimeAmount) {
        self.longestPause = longestPause
    }

    var isEmpty: Bool { self.entries.isEmpty }
    var count: Int { self.entries.count }
    /// Whether the size limit forbids taking more messages from the queue. At least four are allowed, whatever their
    /// size, because blaming a message requires others.
    var isFull: Bool { self.bytes > Self.bytesMax && self.entries.count >= 4 }
    var deadline: NIODeadline { self.nextRound }

    func contains(_ packetID: UInt16) -> Bool { !self.entries.isEmpty && self.index(of: packetID) != nil }

    /// Whether a message may be sent now. A message that must wait can make the next round begin earlier.
    mutating func admits(_ packetID: UInt16, inFlight: Int, now: NIODeadline) -> Bool {
        if self.entries.isEmpty || self.contains(packetID) { return true }
        if self.awaitsRetry { return false }
        if self.hasAccepted, self.entries.allSatisfy(\.isRetrying) { return true }
        if now < self.lookaheadEnd, !self.isFull {
            guard inFlight >= self.lookaheadWindow else { return true }
        } else if !self.hasNewRefusal, self.nextRound != .distantFuture {
            self.nextRound = min(self.nextRound, self.lastRefusal + Self.firstPause)
        }
        return false
    }

    /// Keeps a message back without sending it, so that a later one can be tried.
    mutating func skip(_ packetID: UInt16, size: Int, now: NIODeadline) {
        self.append(Entry(packetID: packetID, size: size))
        self.lookaheadEnd = .distantFuture
        // If no later message follows, the next round tries the last skipped message instead. A single skipped message
        // waits longer for another to arrive.
        self.nextRound = now + (self.entries.count > 1 ? Self.firstPause : self.longestPause)
    }

    /// Records a refusal. Returns whether the message itself is to blame, in which case it is removed from this list.
    mutating func onRefused(_ packetID: UInt16, size: Int, _ reason: ReasonCode, _ effects: inout SpliceEffects) -> Bool
    {
        let known: Int? = self.index(of: packetID)
        if let known, self.entries[known].isOvertaken, let needed: Int = reason.strikesToBlame,
            self.entries[known].strikes >= needed
        {
            if reason.requestsThrottling { effects.memory.throttle = SpliceThrottle() }
            self.remove(at: known)
            return true
        }
        if known == nil { self.append(Entry(packetID: packetID, size: size)) }
        let index: Int = known ?? self.entries.count - 1
        let isLeading: Bool = known != nil && !self.hasAccepted
        self.entries[index].reason = reason
        (self.entries[index].isRetrying, self.entries[index].isOvertaken) = (false, false)
        self.entries[index].isLeading = isLeading
        if reason.requestsThrottling, !isLeading || reason.strikesToBlame == nil,
            !exchange(&self.hasThrottled, with: true)
        {
            effects.throttling = reason
        }
        self.lookAhead(after: reason, isLeading: isLeading, now: effects.now)
        if known == nil || reason.strikesToBlame == nil { self.hasNewRefusal = true }
        self.lastRefusal = effects.now
        self.nextRound = effects.now + self.pause
        if exchange(&self.triesAnother, with: false), reason.strikesToBlame != nil, self.entries.count > 1 {
            self.retry([1 + self.rounds % (self.entries.count - 1)], &effects)
        }
        if isLeading {
            effects.setStall("the remote broker refuses messages: \(reason.spliceDescription); \(reason.advice)")
        }
        return false
    }

    mutating func onAccepted(_ packetID: UInt16, _ effects: inout SpliceEffects) {
        guard !self.entries.isEmpty else { return }
        let known: Int? = self.index(of: packetID)
        let hasRecovered: Bool = known != nil && !self.hasAccepted
        if let known { self.remove(at: known) }
        guard !self.entries.isEmpty else { return }
        (self.hasAccepted, self.triesAnother) = (true, false)
        self.pause = Self.firstPause
        self.lookaheadEnd = .distantPast
        var mustPause: Bool = false
        for index in self.entries.indices where !self.entries[index].isRetrying {
            if exchange(&self.entries[index].isLeading, with: false) { self.entries[index].strikes += 1 }
            self.entries[index].isOvertaken = true
            if self.entries[index].mayBeTemporary { mustPause = true }
        }
        if mustPause, !hasRecovered {
            self.nextRound = min(self.nextRound, effects.now + Self.firstPause)
        } else {
            self.retry(Array(self.entries.indices), &effects)
        }
    }

    /// Removes a message that the splice itself has rejected.
    mutating func forget(_ packetID: UInt16) {
        if !self.entries.isEmpty, let index: Int = self.index(of: packetID) { self.remove(at: index) }
    }

    /// Begins the next round if it is due. While nothing is accepted, a round resends only two messages.
    mutating func onDeadline(inFlight: Int, _ effects: inout SpliceEffects) {
        guard effects.now >= self.nextRound else { return }
        guard inFlight == 0 else {
            self.nextRound = effects.now + Self.lookaheadTime
            return
        }
        self.rounds += 1
        var indices: [Int] = Array(self.entries.indices)
        if !self.hasAccepted {
            self.pause = min(self.pause * 2, self.longestPause)
            indices = self.entries[0].reason == nil ? [indices.count - 1] : [0]
            self.triesAnother = self.entries[0].reason != nil
        }
        (self.hasAccepted, self.hasNewRefusal, self.hasThrottled) = (false, false, false)
        self.lookaheadEnd = .distantPast
        self.retry(indices, &effects)
    }

    private mutating func lookAhead(after reason: ReasonCode, isLeading: Bool, now: NIODeadline) {
        if reason.refusesMessage {
            self.lookaheadWindow = .max
        } else if isLeading, reason.strikesToBlame != nil {
            self.lookaheadWindow = 1
        } else if self.lookaheadEnd != .distantPast, self.lookaheadWindow < .max {
            self.lookaheadWindow += 1
        } else {
            self.lookaheadEnd = .distantPast
            return
        }
        self.lookaheadEnd = now + Self.lookaheadTime
    }

    private mutating func retry(_ indices: [Int], _ effects: inout SpliceEffects) {
        var packetIDs: [UInt16] = []
        for index in indices where !exchange(&self.entries[index].isRetrying, with: true) {
            packetIDs.append(self.entries[index].packetID)
        }
        self.nextRound = .distantFuture
        guard !packetIDs.isEmpty else { return }
        self.awaitsRetry = true
        effects.notices.append(.retry(packetIDs))
    }

    private func index(of packetID: UInt16) -> Int? { self.entries.firstIndex { $0.packetID == packetID } }

    private mutating func append(_ entry: Entry) {
        self.entries.append(entry)
        self.bytes += entry.size
    }

    private mutating func remove(at index: Int) {
        self.bytes -= self.entries.remove(at: index).size
        if self.entries.isEmpty { self = RefusedMessages(longestPause: self.longestPause) }
    }
}
