import DequeModule
import NIOCore

/// Identifies the QoS 2 messages that a publisher has not released, so that a new message is not mistaken for a
/// retransmission.
///
/// A *receipt* records the packet identifier of a message from PUBLISH until PUBREL. MQTT-4.3.3-10 treats every PUBLISH
/// with that identifier as a retransmission, which assumes that the publisher remembers its unfinished exchanges. Many
/// do not: they number from 1 on each connection or after a reboot. A bridge's remote broker can also finish an
/// exchange with another copy of the session. Each receipt therefore has a *fingerprint*, a hash of the topic and
/// payload, and a message with another fingerprint replaces the receipt.
///
/// The DUP flag cannot identify a retransmission. MQTT.js and some brokers omit the flag from retransmissions, and a
/// message that is new here has the flag if its first transmission went elsewhere. `PublisherReceipts` consults the
/// flag only where fingerprints are inconclusive.
struct ReceiptFingerprints: Sendable {
    enum Match: Equatable {
        case unknown
        case same
        /// The content is the same, but the exchange belongs to an earlier connection and the publisher has moved on
        /// without resuming it.
        case abandoned
        /// The identifier has been reused.
        case different
    }

    struct Entry: Equatable, Sendable {
        var packetID: UInt16
        /// The exchange began on an earlier connection, and the publisher has not continued it on this one.
        var isUnresumed: Bool = false
        var fingerprint: UInt64
    }

    /// Consecutive identifiers are stored together, so that a batch of messages costs one write.
    static let groupSize: UInt16 = 32

    /// Sorted by packet identifier. Most publishers add at the end and release at the front.
    private(set) var entries: Deque<Entry>
    /// The groups whose stored form is outdated.
    private var changedGroups: [UInt16] = []
    /// The group that became empty last. It stays in storage, since the next message usually belongs to it.
    private var emptiedGroup: UInt16?
    private var firstNewID: UInt16?
    /// The publisher has released a new message or reused an identifier, so its retransmissions are over.
    private var hasMovedOn: Bool = false

    init(_ values: [UInt16: UInt64] = [:]) {
        self.entries = Deque(values.sorted { $0.key < $1.key }.map { Entry(packetID: $0.key, fingerprint: $0.value) })
    }

    subscript(packetID: UInt16) -> UInt64? { self.index(of: packetID).map { self.entries[$0].fingerprint } }

    mutating func onConnected() {
        for index in self.entries.indices { self.entries[index].isUnresumed = true }
        self.firstNewID = nil
        self.hasMovedOn = false
    }

    mutating func onDisconnected() {
        if let group = self.emptiedGroup.take() { self.noteChange(of: group) }
    }

    mutating func onPublish(_ packetID: UInt16, fingerprint: UInt64) -> Match {
        let entry = Entry(packetID: packetID, fingerprint: fingerprint)
        let index = self.firstIndex(from: packetID)
        var match = Match.unknown
        if index == self.entries.count {
            self.entries.append(entry)
        } else if self.entries[index].packetID != packetID {
            self.entries.insert(entry, at: index)
        } else {
            let previous = exchange(&self.entries[index], with: entry)
            if previous.fingerprint == fingerprint {
                return previous.isUnresumed && self.hasMovedOn ? .abandoned : .same
            }
            match = .different
            self.hasMovedOn = true
        }
        if self.firstNewID == nil { self.firstNewID = packetID }
        self.noteChange(of: packetID / Self.groupSize)
        return match
    }

    /// Returns true for the first new message of this connection. Retransmissions precede new messages, so the
    /// exchanges that are still unresumed are then unlikely to continue.
    mutating func onRelease(_ packetID: UInt16) -> Bool {
        guard self.remove(packetID), packetID == self.firstNewID else { return false }
        self.hasMovedOn = true
        return true
    }

    var unresumed: [UInt16] { self.entries.filter(\.isUnresumed).map(\.packetID) }

    @discardableResult
    mutating func remove(_ packetID: UInt16) -> Bool {
        guard let index = self.index(of: packetID) else { return false }
        if index == 0 { self.entries.removeFirst() } else { self.entries.remove(at: index) }
        let group = packetID / Self.groupSize
        guard group != self.emptiedGroup, !self.isInGroup(index - 1, group), !self.isInGroup(index, group) else {
            return true
        }
        if let earlier = exchange(&self.emptiedGroup, with: group) { self.noteChange(of: earlier) }
        return true
    }

    private func index(of packetID: UInt16) -> Int? {
        let index = self.firstIndex(from: packetID)
        return index < self.entries.count && self.entries[index].packetID == packetID ? index : nil
    }

    /// The index of the first entry whose identifier is at least `packetID`.
    private func firstIndex(from packetID: UInt16) -> Int {
        var (low, high) = (0, self.entries.count)
        if high == 0 || self.entries[0].packetID >= packetID { return 0 }
        if self.entries[high - 1].packetID < packetID { return high }
        while low < high {
            let middle = (low + high) / 2
            if self.entries[middle].packetID < packetID { low = middle + 1 } else { high = middle }
        }
        return low
    }

    // MARK: Storage

    var hasChanges: Bool { !self.changedGroups.isEmpty }

    /// Every group that storage may have.
    var groups: [UInt16] {
        var groups = Set(self.entries.lazy.map { $0.packetID / Self.groupSize }).union(self.changedGroups)
        if let group = self.emptiedGroup { groups.insert(group) }
        return groups.sorted()
    }

    mutating func takeChangedGroups() -> [UInt16] { exchange(&self.changedGroups, with: []) }

    func entries(inGroup group: UInt16) -> Slice<Deque<Entry>> {
        let start = self.firstIndex(from: group * Self.groupSize)
        var end = start
        while self.isInGroup(end, group) { end += 1 }
        return self.entries[start..<end]
    }

    private func isInGroup(_ index: Int, _ group: UInt16) -> Bool {
        index >= 0 && index < self.entries.count && self.entries[index].packetID / Self.groupSize == group
    }

    private mutating func noteChange(of group: UInt16) {
        if self.changedGroups.last != group { self.changedGroups.append(group) }
    }

    // MARK: Migration

    /// Writes nothing if there are no fingerprints.
    func encode(into buffer: inout ByteBuffer) {
        guard !self.entries.isEmpty else { return }
        buffer.writeInteger(UInt16(self.entries.count))
        for entry in self.entries { buffer.writeMultipleIntegers(entry.packetID, entry.fingerprint) }
    }

    static func decode(_ buffer: inout ByteBuffer) -> ReceiptFingerprints? {
        guard let count = buffer.readInteger(as: UInt16.self), count > 0 else { return nil }
        var values: [UInt16: UInt64] = [:]
        for _ in 0..<count {
            guard let (packetID, fingerprint) = buffer.readMultipleIntegers(as: (UInt16, UInt64).self), packetID > 0
            else { return nil }
            values[packetID] = fingerprint
        }
        return ReceiptFingerprints(values)
    }
}
