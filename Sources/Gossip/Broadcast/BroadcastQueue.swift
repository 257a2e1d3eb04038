/// Messages to gossip to everyone, each a limited number of times: memberlist's `TransmitLimitedQueue` (queue.go).
///
/// A newer broadcast replaces an older one with the same subject. Membership messages are sent first. Within one kind,
/// the least often sent comes first, then the longest, then the newest.
struct BroadcastQueue: Sendable {
    enum Subject: Hashable, Sendable {
        case member(String)
        case intent(String)
        case query(time: UInt64, id: UInt32)
        case event(SeenMessages.Entry)

        var rank: Int {
            switch self {
            case .member: 0
            case .intent: 1
            case .query: 2
            case .event: 3
            }
        }
    }

    /// The sort key of a broadcast.
    private struct Order: Sendable {
        let rank: Int
        var transmissions = 0
        let size: Int
        let number: UInt64

        func precedes(_ other: Order) -> Bool {
            if self.rank != other.rank { return self.rank < other.rank }
            if self.transmissions != other.transmissions { return self.transmissions < other.transmissions }
            if self.size != other.size { return self.size > other.size }
            return self.number > other.number
        }
    }

    private struct Broadcast: Sendable {
        let subject: Subject
        let bytes: [UInt8]
        var order: Order
    }

    /// When this many broadcasts are queued, a new one displaces the last in the queue.
    private let countMax: Int
    private var broadcasts: [Broadcast] = []
    /// The sort key of each broadcast, for finding it by binary search. In a large cluster, hundreds are queued and
    /// nearly every packet replaces one.
    private var orders: [Subject: Order] = [:]
    private var lastNumber: UInt64 = 0

    init(countMax: Int = 4_096) {
        self.countMax = countMax
    }

    var isEmpty: Bool { self.broadcasts.isEmpty }
    var count: Int { self.broadcasts.count }

    func contains(_ subject: Subject) -> Bool { self.orders[subject] != nil }

    mutating func enqueue(_ subject: Subject, _ bytes: [UInt8]) {
        if let known = self.orders[subject] {
            self.broadcasts.remove(at: self.position(of: known))
        } else if self.broadcasts.count >= self.countMax {
            self.orders[self.broadcasts.removeLast().subject] = nil
        }
        self.lastNumber += 1
        let order = Order(rank: subject.rank, size: bytes.count, number: self.lastNumber)
        self.insert(Broadcast(subject: subject, bytes: bytes, order: order))
    }

    mutating func removeAll() {
        self.broadcasts.removeAll()
        self.orders.removeAll()
    }

    /// Takes the messages that fit, in order, and counts them as sent once more.
    ///
    /// - Parameters:
    ///   - budget: The bytes left in the packet. Each message costs its size plus two bytes for its length.
    ///   - countMax: The number of parts left in the compound message.
    ///   - transmissionsMax: A broadcast that was sent this often is dropped from the queue.
    mutating func take(budget: Int, countMax: Int, transmissionsMax: Int) -> [[UInt8]] {
        var left = budget
        var positions: [Int] = []
        for index in self.broadcasts.indices {
            guard positions.count < countMax, left > PacketCodec.partOverhead else { break }
            let cost = self.broadcasts[index].bytes.count + PacketCodec.partOverhead
            guard cost <= left else { continue }
            left -= cost
            positions.append(index)
        }
        let taken = positions.map { self.broadcasts[$0] }
        // The taken messages at the front of the queue are removed last, in one step. The others are removed in reverse
        // order, so that the indexes stay valid.
        let first = zip(positions, 0...).prefix { $0 == $1 }.count
        for position in positions[first...].reversed() { self.broadcasts.remove(at: position) }
        self.broadcasts.removeFirst(first)
        self.putBack(taken, transmissionsMax)
        return taken.map(\.bytes)
    }

    /// Takes every broadcast once and splits them into packets. This is one round in a small cluster, where every
    /// member receives all broadcasts.
    ///
    /// - Returns: The parts of each packet.
    mutating func takeRound(packetBudget: Int, packetsMax: Int, transmissionsMax: Int) -> [[[UInt8]]] {
        var packets: [[[UInt8]]] = []
        var rest = self
        while packets.count < packetsMax {
            // With a limit of one, a taken message leaves the queue, so none is repeated within the round.
            let parts = rest.take(budget: packetBudget, countMax: PacketCodec.partsMax, transmissionsMax: 1)
            if parts.isEmpty { break }
            packets.append(parts)
        }
        let left = Set(rest.broadcasts.map(\.order.number))
        let sent = self.broadcasts.filter { !left.contains($0.order.number) }
        self.broadcasts = rest.broadcasts
        self.putBack(sent, transmissionsMax)
        return packets
    }

    /// Counts broadcasts as sent once more, and keeps those that have transmissions left.
    private mutating func putBack(_ sent: [Broadcast], _ transmissionsMax: Int) {
        for var broadcast in sent {
            broadcast.order.transmissions += 1
            if broadcast.order.transmissions < transmissionsMax {
                self.insert(broadcast)
            } else {
                self.orders[broadcast.subject] = nil
            }
        }
    }

    private mutating func insert(_ broadcast: Broadcast) {
        self.orders[broadcast.subject] = broadcast.order
        self.broadcasts.insert(broadcast, at: self.position(of: broadcast.order))
    }

    /// The index at which the broadcast with this sort key is, or would be inserted.
    private func position(of order: Order) -> Int {
        var low = 0
        var high = self.broadcasts.count
        while low < high {
            let middle = (low + high) / 2
            if self.broadcasts[middle].order.precedes(order) { low = middle + 1 } else { high = middle }
        }
        return low
    }
}
