import DunlinStorage
import LocalBroker
import TestSupport

/// Generates storage changes from a seed. It uses few distinct keys, so that changes often hit the same row.
struct RandomChanges {
    var generator: SplitMix64

    init(seed: UInt64) {
        self.generator = SplitMix64(seed: seed)
    }

    mutating func number<Number: FixedWidthInteger>(_ range: ClosedRange<Number>) -> Number {
        .random(in: range, using: &self.generator)
    }

    mutating func bytes(_ countMax: Int) -> [UInt8] {
        (0..<self.number(0...countMax)).map { _ in self.number(97...122) }
    }

    mutating func text(_ countMax: Int) -> String { String(decoding: self.bytes(countMax), as: UTF8.self) + "ß" }

    private mutating func optional<Value>(_ value: Value) -> Value? {
        Bool.random(using: &self.generator) ? value : nil
    }

    mutating func change() -> StorageChange {
        switch self.number(0...9) {
        case 0: .deleteSession(self.number(1...6))
        case 1...2: .delete(self.value().key)
        default: .put(self.value())
        }
    }

    mutating func value() -> StoredValue {
        let session: UInt64 = self.number(1...6)
        switch self.number(0...10) {
        case 0: return .setting(Stored.Setting(name: "link/\(self.number(1...3))", value: self.text(9)))
        case 1:
            return .session(
                Stored.Session(
                    number: session,
                    clientID: self.text(20),
                    userName: self.optional("user"),
                    expirySeconds: self.number(0...UInt32.max),
                    disconnectedAt: self.number(0...UInt64.max)
                )
            )
        case 2:
            return .subscription(
                Stored.Subscription(
                    session: session,
                    filter: self.bytes(2),
                    options: self.number(0...UInt8(3)) << 2 | self.number(0...UInt8(2)),
                    identifier: self.number(0...268_435_455),
                    share: self.number(0...UInt16.max),
                    retainedFrom: self.optional([1, 2])
                )
            )
        case 3...5: return .message(Stored.Message(number: self.number(1...40), record: self.bytes(300)))
        case 6...8: return .delivery(self.delivery(session))
        case 9: return .receipt(Stored.Receipt(session: session, packetID: self.number(1...9)))
        default:
            return .will(
                Stored.Will(
                    session: session,
                    record: self.bytes(30),
                    expirySeconds: self.optional(7),
                    delaySeconds: self.number(0...UInt32.max),
                    dueAt: self.number(0...UInt64.max)
                )
            )
        }
    }

    private mutating func delivery(_ session: UInt64) -> Stored.Delivery {
        Stored.Delivery(
            session: session,
            message: self.number(1...40),
            qos: self.number(0...2),
            packetID: self.number(0...UInt16.max),
            isReceived: .random(using: &self.generator),
            retain: .random(using: &self.generator),
            share: self.number(0...3),
            identifier: self.number(0...300),
            size: self.number(0...UInt32.max)
        )
    }
}
