import DunlinClusterTypes
package import DunlinStorage
package import NIOCore
import Support

/// The encoding in which a primary sends the changes of a storage batch to a replica node.
///
/// It omits retained messages, which every node has, and the settings that describe the node itself. Each change is a
/// byte with its kind and flags, followed by its fields. Session and message numbers are encoded as differences from
/// the previous one, because those of one batch are close together.
package enum ReplicatedChanges {
    /// The replicated tables, in the order in which a new replica is filled.
    package static let tables: [StorageTable] = [
        .settings, .sessions, .subscriptions, .messages, .deliveries, .receipts, .wills,
    ]

    package static func isReplicated(setting name: String) -> Bool { ReplicatedSettings.contains(name) }

    package static func encode(_ changes: some Sequence<StorageChange>) -> ByteBuffer {
        var writer = ChangeWriter()
        for change in changes { writer.write(change) }
        return ByteBuffer(bytes: writer.bytes)
    }

    package static func decode(_ bytes: ByteBuffer) throws(LinkError) -> [StorageChange] {
        var reader = ReplicatedChangeReader(bytes)
        var changes: [StorageChange] = []
        while let change = try reader.next() { changes.append(change) }
        return changes
    }
}

/// The lower four bits of a change's first byte.
enum ChangeKind: UInt8 {
    case putSetting = 0
    case putSession = 1
    case putSubscription = 2
    case putMessage = 3
    case putDelivery = 4
    case putReceipt = 5
    case putWill = 6
    case deleteSetting = 7
    case deleteSession = 8
    case deleteSubscription = 9
    case deleteMessage = 10
    case deleteDelivery = 11
    case deleteReceipt = 12
    case deleteWill = 13
    /// Deletes a session with its subscriptions, deliveries, receipts and will.
    case endSession = 14

    /// The flags that this kind may set in the upper four bits of the change's first byte.
    var flags: UInt8 {
        switch self {
        case .putSession, .putSubscription, .putWill: ChangeFlag.hasOptional
        case .putDelivery: 0xF0
        default: 0
        }
    }
}

enum ChangeFlag {
    /// An optional field is present: a session's user name, a subscription's next retained topic, or a will's expiry.
    static let hasOptional: UInt8 = 0x10
    /// The QoS of a delivery is in bits 4 and 5.
    static let qosShift: UInt8 = 4
    static let isReceived: UInt8 = 0x40
    static let retain: UInt8 = 0x80
}

/// Appends changes to a buffer.
private struct ChangeWriter {
    /// The encoded changes. They are collected in an array, because appending single bytes to a `ByteBuffer` is much
    /// slower.
    var bytes: [UInt8] = []
    private var session: UInt64 = 0
    private var message: UInt64 = 0

    mutating func write(_ change: StorageChange) {
        switch change {
        case .put(let value): self.put(value)
        case .delete(let key): self.delete(key)
        case .deleteSession(let number):
            self.write(.endSession)
            self.write(session: number)
        case .deleteRetained: break
        }
    }

    private mutating func put(_ value: StoredValue) {
        switch value {
        case .setting(let setting):
            guard ReplicatedChanges.isReplicated(setting: setting.name) else { return }
            self.write(.putSetting)
            self.write(setting.name.utf8)
            self.write(setting.value.utf8)
        case .session(let value):
            self.write(.putSession, value.userName == nil ? 0 : ChangeFlag.hasOptional)
            self.write(session: value.number)
            self.write(value.clientID.utf8)
            self.write(integer: UInt64(value.expirySeconds))
            self.write(integer: value.disconnectedAt)
            if let userName = value.userName { self.write(userName.utf8) }
        case .subscription(let value):
            self.write(.putSubscription, value.retainedFrom == nil ? 0 : ChangeFlag.hasOptional)
            self.write(session: value.session)
            self.write(value.filter)
            self.bytes.append(value.options)
            self.write(integer: UInt64(value.identifier))
            self.write(integer: UInt64(value.share))
            if let topic = value.retainedFrom { self.write(topic) }
        case .message(let value):
            self.write(.putMessage)
            self.write(message: value.number)
            self.write(value.record)
        case .delivery(let value): self.put(value)
        case .receipt(let value):
            self.write(.putReceipt)
            self.write(session: value.session)
            self.write(integer: UInt64(value.packetID))
        case .will(let value):
            self.write(.putWill, value.expirySeconds == nil ? 0 : ChangeFlag.hasOptional)
            self.write(session: value.session)
            self.write(value.record)
            self.write(integer: UInt64(value.delaySeconds))
            self.write(integer: value.dueAt)
            if let expiry = value.expirySeconds { self.write(integer: UInt64(expiry)) }
        case .retained: break
        }
    }

    private mutating func put(_ value: Stored.Delivery) {
        var flags = min(value.qos, 2) << ChangeFlag.qosShift
        if value.isReceived { flags |= ChangeFlag.isReceived }
        if value.retain { flags |= ChangeFlag.retain }
        self.write(.putDelivery, flags)
        self.write(session: value.session)
        self.write(message: value.message)
        self.write(integer: UInt64(value.packetID))
        self.write(integer: UInt64(value.share))
        self.write(integer: UInt64(value.identifier))
        self.write(integer: UInt64(value.size))
    }

    private mutating func delete(_ key: StorageKey) {
        switch key {
        case .setting(let name):
            guard ReplicatedChanges.isReplicated(setting: name) else { return }
            self.write(.deleteSetting)
            self.write(name.utf8)
        case .session(let number):
            self.write(.deleteSession)
            self.write(session: number)
        case .subscription(let session, let filter):
            self.write(.deleteSubscription)
            self.write(session: session)
            self.write(filter)
        case .message(let number):
            self.write(.deleteMessage)
            self.write(message: number)
        case .delivery(let session, let message):
            self.write(.deleteDelivery)
            self.write(session: session)
            self.write(message: message)
        case .receipt(let session, let packetID):
            self.write(.deleteReceipt)
            self.write(session: session)
            self.write(integer: UInt64(packetID))
        case .will(let session):
            self.write(.deleteWill)
            self.write(session: session)
        case .retained: break
        }
    }

    private mutating func write(_ kind: ChangeKind, _ flags: UInt8 = 0) {
        self.bytes.append(kind.rawValue | flags)
    }

    private mutating func write(_ bytes: some Collection<UInt8>) {
        self.write(integer: UInt64(bytes.count))
        self.bytes.append(contentsOf: bytes)
    }

    private mutating func write(integer: UInt64) {
        LEB128.forEachByte(of: integer) { self.bytes.append($0) }
    }

    private mutating func write(session: UInt64) {
        self.write(integer: Self.difference(session, self.session))
        self.session = session
    }

    private mutating func write(message: UInt64) {
        self.write(integer: Self.difference(message, self.message))
        self.message = message
    }

    /// Zigzag encoding: the sign is in the lowest bit, so the result is small for close numbers in either order.
    private static func difference(_ number: UInt64, _ last: UInt64) -> UInt64 {
        let difference = Int64(bitPattern: number &- last)
        return UInt64(bitPattern: difference << 1 ^ difference >> 63)
    }
}
