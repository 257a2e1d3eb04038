import Support

/// Decodes the output of `ChangeEncoder`.
struct ChangeDecoder {
    private struct Malformed: Error {}

    private let bytes: ArraySlice<UInt8>
    private var index: Int

    /// - Returns: nil if the bytes are malformed.
    static func decode(_ bytes: ArraySlice<UInt8>) -> [StorageChange]? {
        var decoder: ChangeDecoder = ChangeDecoder(bytes: bytes, index: bytes.startIndex)
        var changes: [StorageChange] = []
        while decoder.index < bytes.endIndex {
            guard let change = try? decoder.change() else { return nil }
            changes.append(change)
        }
        return changes
    }

    private mutating func change() throws -> StorageChange {
        guard let tag = ChangeTag(rawValue: try self.byte()) else { throw Malformed() }
        switch tag {
        case .putSetting: return try .put(.setting(Stored.Setting(name: self.text(), value: self.text())))
        case .putSession: return try .put(.session(self.session()))
        case .putSubscription: return try .put(.subscription(self.subscription()))
        case .putMessage: return try .put(.message(Stored.Message(number: self.integer(), record: self.blob())))
        case .putDelivery: return try .put(.delivery(self.delivery()))
        case .putReceipt: return try .put(.receipt(Stored.Receipt(session: self.integer(), packetID: self.integer())))
        case .putWill: return try .put(.will(self.will()))
        case .putRetained:
            let stamp: UInt64 = try self.integer()
            return try .put(.retained(Stored.Retained(topic: self.blob(), record: self.blob(), stamp: stamp)))
        case .deleteSetting: return try .delete(.setting(self.text()))
        case .deleteSessionRow: return try .delete(.session(self.integer()))
        case .deleteSubscription: return try .delete(.subscription(session: self.integer(), filter: self.blob()))
        case .deleteMessage: return try .delete(.message(self.integer()))
        case .deleteDelivery: return try .delete(.delivery(session: self.integer(), message: self.integer()))
        case .deleteReceipt: return try .delete(.receipt(session: self.integer(), packetID: self.integer()))
        case .deleteWill: return try .delete(.will(session: self.integer()))
        case .deleteTopic: return try .delete(.retained(topic: self.blob()))
        case .deleteSession: return try .deleteSession(self.integer())
        case .deleteRetained:
            let stamp: UInt64 = try self.integer()
            return try .deleteRetained(topic: self.blob(), stamp: stamp)
        }
    }

    private mutating func session() throws -> Stored.Session {
        try Stored.Session(
            number: self.integer(),
            clientID: self.text(),
            userName: self.flag() ? self.text() : nil,
            expirySeconds: self.integer(),
            disconnectedAt: self.integer()
        )
    }

    private mutating func subscription() throws -> Stored.Subscription {
        try Stored.Subscription(
            session: self.integer(),
            filter: self.blob(),
            options: self.integer(),
            identifier: self.integer(),
            share: self.integer(),
            retainedFrom: self.flag() ? self.blob() : nil
        )
    }

    private mutating func delivery() throws -> Stored.Delivery {
        try Stored.Delivery(
            session: self.integer(),
            message: self.integer(),
            qos: self.integer(),
            packetID: self.integer(),
            isReceived: self.flag(),
            retain: self.flag(),
            share: self.integer(),
            identifier: self.integer(),
            size: self.integer()
        )
    }

    private mutating func will() throws -> Stored.Will {
        try Stored.Will(
            session: self.integer(),
            record: self.blob(),
            expirySeconds: self.flag() ? (self.integer() as UInt32) : nil,
            delaySeconds: self.integer(),
            dueAt: self.integer()
        )
    }

    private mutating func byte() throws -> UInt8 {
        guard self.index < self.bytes.endIndex else { throw Malformed() }
        self.index += 1
        return self.bytes[self.index - 1]
    }

    private mutating func flag() throws -> Bool { try self.byte() != 0 }

    private mutating func integer<Number: FixedWidthInteger>() throws -> Number {
        guard let value = try LEB128.read(self.bytes, at: &self.index), let number = Number(exactly: value) else {
            throw Malformed()
        }
        return number
    }

    private mutating func blob() throws -> [UInt8] {
        let count: Int = try self.integer()
        let start: Int = self.index
        guard count <= self.bytes.endIndex - start else { throw Malformed() }
        self.index += count
        return [UInt8](self.bytes[start..<self.index])
    }

    private mutating func text() throws -> String { String(decoding: try self.blob(), as: UTF8.self) }
}
