import TestSupport

@testable import DunlinStorage
@testable import LocalBroker

/// Generates seeded writes to all tables, with so few keys that they often collide.
struct RandomChanges {
    var random: SplitMix64
    private var lastMessage: UInt64 = 0

    init(seed: UInt64) {
        self.random = SplitMix64(seed: seed)
    }

    mutating func number(_ range: ClosedRange<UInt64>) -> UInt64 { .random(in: range, using: &self.random) }

    /// The next write. Each key occurs once.
    mutating func next() -> [StorageChange] {
        if self.number(1...8) == 1 { return [.deleteSession(self.number(1...5))] }
        var keys: Set<StorageKey> = []
        var changes: [StorageChange] = []
        for _ in 0..<250 {
            let key = self.key(of: StorageTable.allCases[Int(self.number(0...7))])
            guard keys.insert(key).inserted else { continue }
            if self.number(1...3) > 1 {
                changes.append(.put(self.value(key)))
            } else if case .retained(let topic) = key, self.number(0...1) == 1 {
                changes.append(.deleteRetained(topic: topic, stamp: self.number(1...5)))
            } else {
                changes.append(.delete(key))
            }
        }
        return changes
    }

    /// A random key. Most message keys are higher than all earlier ones.
    mutating func key(of table: StorageTable) -> StorageKey {
        let session = self.number(1...5)
        let text = Array(String(self.number(0...300), radix: 2).utf8)
        switch table {
        case .settings:
            // Half of the settings are replicated.
            return .setting((self.number(0...1) == 0 ? PeerPosition.settingPrefix : "") + "\(self.number(0...300))")
        case .sessions: return .session(session)
        case .subscriptions: return .subscription(session: session, filter: text)
        case .messages:
            self.lastMessage += 1
            return .message(self.number(0...2) == 0 ? self.number(0...self.lastMessage) : self.lastMessage)
        case .deliveries: return .delivery(session: session, message: self.number(0...300))
        case .receipts: return .receipt(session: session, packetID: UInt16(self.number(0...300)))
        case .wills: return .will(session: session)
        case .retained: return .retained(topic: text)
        }
    }

    mutating func value(_ key: StorageKey) -> StoredValue {
        let number = self.number(1...5)
        let record = [UInt8](repeating: UInt8(number), count: Int(number))
        switch key {
        case .setting(let name): return .setting(Stored.Setting(name: name, value: "\(number)"))
        case .session(let session):
            return .session(
                Stored.Session(
                    number: session,
                    clientID: "c\(number)",
                    userName: nil,
                    expirySeconds: 5,
                    disconnectedAt: number
                )
            )
        case .subscription(let session, let filter):
            return .subscription(
                Stored.Subscription(session: session, filter: filter, options: 1, identifier: UInt32(number), share: 0)
            )
        case .message(let message): return .message(Stored.Message(number: message, record: record))
        case .delivery(let session, let message):
            return .delivery(.test(session: session, message: message, size: UInt32(number)))
        case .receipt(let session, let packetID):
            return .receipt(Stored.Receipt(session: session, packetID: packetID))
        case .will(let session):
            return .will(
                Stored.Will(session: session, record: record, expirySeconds: nil, delaySeconds: 5, dueAt: number)
            )
        case .retained(let topic):
            return .retained(Stored.Retained(topic: topic, record: record, stamp: number))
        }
    }
}

/// A reference model of a storage. Each read scans all values.
struct PlainStorage {
    private var values: [StorageKey: StoredValue] = [:]

    mutating func apply(_ change: StorageChange) {
        switch change {
        case .put(let value):
            if case .retained(let new) = value, case .retained(let old)? = self.values[value.key],
                old.stamp > new.stamp
            {
                return
            }
            self.values[value.key] = value
        case .delete(let key): self.values[key] = nil
        case .deleteSession(let number): self.values = self.values.filter { $0.key.session != number }
        case .deleteRetained(let topic, let stamp):
            guard case .retained(let held)? = self.values[.retained(topic: topic)], held.stamp <= stamp else { return }
            self.values[.retained(topic: topic)] = nil
        }
    }

    func read(_ table: StorageTable, after key: StorageKey?, limit: Int) -> [StoredValue] {
        let keys = self.values.keys.filter { other in
            other.table == table && (key.map { Self.isInOrder($0, other) } ?? true)
        }
        return keys.sorted(by: Self.isInOrder).prefix(limit).compactMap { self.values[$0] }
    }

    func messages(_ numbers: [UInt64]) -> [Stored.Message] {
        numbers.compactMap { number in
            guard case .message(let message)? = self.values[.message(number)] else { return nil }
            return message
        }
    }

    /// Whether a key comes before another one of the same table.
    private static func isInOrder(_ key: StorageKey, _ other: StorageKey) -> Bool {
        switch (key, other) {
        case (.setting(let left), .setting(let right)): left < right
        case (.session(let left), .session(let right)), (.message(let left), .message(let right)),
            (.will(let left), .will(let right)):
            left < right
        case (.subscription(let left, let filter), .subscription(let right, let other)):
            left == right ? filter.lexicographicallyPrecedes(other) : left < right
        case (.delivery(let left, let message), .delivery(let right, let other)): (left, message) < (right, other)
        case (.receipt(let left, let packetID), .receipt(let right, let other)): (left, packetID) < (right, other)
        case (.retained(let left), .retained(let right)): left.lexicographicallyPrecedes(right)
        default: false
        }
    }
}
