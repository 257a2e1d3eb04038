import NIOCore
import Protocol

/// A connection's acknowledgements that wait for storage or for peers. They are sent in the order of their packets.
/// [MQTT-4.6.0-2], [MQTT-4.6.0-3]
struct PendingAcknowledgements {
    struct Entry {
        var kind: AckKind
        var packetID: UInt16
        var reason: ReasonCode
        var explanation: String?
        /// Nil if the acknowledgement does not wait for storage.
        var storage: StoragePromise?
        var peers: PeerPromise?
        /// The number of further PUBACKs that this entry represents. Their packet identifiers directly follow
        /// `packetID`.
        var following: UInt16 = 0
        /// See `AckRequirements.earlierMessages`.
        var awaitsEarlierMessages: Bool = false
        /// Set if the message has not been routed yet.
        var unrouted: UnroutedMessage?

        var packetIDs: ClosedRange<UInt16> { self.packetID...self.packetID + self.following }

        /// The combined state of everything that the entry waits for; nil if it waits for nothing.
        var outcome: StoragePromise.Outcome? {
            if self.unrouted != nil || self.peers?.isOpen == true { return .open }
            if self.peers?.hasFailed == true { return .failed }
            if self.awaitsEarlierMessages, self.storage?.isPartial == true { return .failed }
            return self.storage?.outcomeForClients
        }
    }

    /// The maximum number of waiting acknowledgements: one for each packet identifier.
    private static let countMax = Int(UInt16.max)

    /// Nil if no acknowledgement is waiting, so that an idle connection allocates nothing here.
    private var entries: CircularBuffer<Entry>?
    private var count: Int = 0
    /// How many messages the client can have in flight, as far as is known. The initial value is Paho Java's limit.
    private var window: Int = 10
    private var pace = PublisherPace()

    var isEmpty: Bool { self.count == 0 }

    /// Whether the client has used three fifths of its window, and so may soon have to wait for an acknowledgement. The
    /// rest of the window lets it continue during a write to storage.
    var isNearWindow: Bool { self.count &* 5 >= self.window &* 3 }

    var all: CircularBuffer<Entry> { self.entries ?? [] }
    /// The client has reused packet identifiers that are still in flight.
    var isOverfull: Bool { self.count > Self.countMax }

    /// The confirmations of peers that PUBREC packets still wait for.
    var openReceipts: [PeerPromise] {
        var promises: [PeerPromise] = []
        for entry in self.entries ?? [] where entry.kind == .pubRec {
            if let peers: PeerPromise = entry.peers, peers.isOpen, promises.last !== peers { promises.append(peers) }
        }
        return promises
    }

    /// Adds a PUBACK to the last entry, if both wait for this promise alone. Most clients use consecutive identifiers,
    /// so all messages of a read need only one entry.
    @inline(__always)
    mutating func extend(by packetID: UInt16, after promise: StoragePromise) -> Bool {
        guard self.count < Self.countMax, let end = self.entries?.endIndex, let index = self.entries?.index(before: end)
        else { return false }
        let isNext: Bool? = self.entries?.modify(index) { last in
            guard last.storage === promise, last.kind == .pubAck, last.reason == .success, last.peers == nil,
                Int(packetID) == Int(last.packetID) + Int(last.following) + 1
            else { return false }
            last.following += 1
            return true
        }
        if isNext == true { self.count += 1 }
        return isNext == true
    }

    /// Call this before appending a PUBACK. Returns whether to report that the publisher waits for each PUBACK.
    mutating func observePublisher(isAnyReported: Bool, now: NIODeadline) -> Bool {
        self.pace.onArrival(beginsCycle: self.isEmpty, isAnyReported: isAnyReported, now: now)
    }

    mutating func append(_ entry: Entry) {
        if self.isEmpty { self.entries = CircularBuffer(initialCapacity: 2) }
        self.entries?.append(entry)
        self.count += Int(entry.following) + 1
    }

    /// Removes the first entry if it need not wait any longer.
    ///
    /// - Parameter keepsFailed: whether an entry whose write has failed waits for another attempt.
    mutating func popReady(now: NIODeadline, keepsFailed: () -> Bool) -> (entry: Entry, hasFailed: Bool)? {
        guard let entry: Entry = self.entries?.first else { return nil }
        let outcome: StoragePromise.Outcome? = entry.outcome
        guard outcome != .open else { return nil }
        if outcome == .failed, keepsFailed() { return nil }
        self.window = max(self.window, self.count)
        self.count -= Int(entry.following) + 1
        if self.isEmpty { self.entries = nil } else { self.entries?.removeFirst() }
        if entry.kind == .pubAck { self.pace.onAcknowledged(count: Int(entry.following) + 1, now: now) }
        return (entry, outcome == .failed)
    }

    mutating func takeAll() -> CircularBuffer<Entry> {
        defer { self.removeAll() }
        return self.all
    }

    mutating func removeAll() {
        self.entries = nil
        self.count = 0
    }
}
