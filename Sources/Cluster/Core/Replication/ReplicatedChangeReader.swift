import DunlinStorage
import NIOCore
import Protocol

/// Reads the changes that `ReplicatedChanges` has encoded. Malformed input throws an error, and memory is allocated
/// only for bytes that are present.
struct ReplicatedChangeReader {
    private var body: BodyReader
    private var lastSession: UInt64 = 0
    private var lastMessage: UInt64 = 0

    init(_ bytes: ByteBuffer) {
        self.body = BodyReader(bytes)
    }

    /// The next change; nil at the end.
    mutating func next() throws(LinkError) -> StorageChange? {
        guard self.body.remaining > 0 else { return nil }
        let first = try self.body.integer(as: UInt8.self)
        let flags = first & 0xF0
        guard let kind = ChangeKind(rawValue: first & 0x0F), flags & ~kind.flags == 0 else {
            throw LinkError(.malformed, "unknown change type \(first)")
        }
        switch kind {
        case .putSetting, .putSession, .putSubscription, .putMessage, .putDelivery, .putReceipt, .putWill:
            return .put(try self.value(kind, flags))
        case .deleteSetting: return .delete(.setting(try self.text()))
        case .deleteSession: return .delete(.session(try self.session()))
        case .deleteSubscription:
            return .delete(.subscription(session: try self.session(), filter: try self.bytes()))
        case .deleteMessage: return .delete(.message(try self.message()))
        case .deleteDelivery: return .delete(.delivery(session: try self.session(), message: try self.message()))
        case .deleteReceipt: return .delete(.receipt(session: try self.session(), packetID: try self.number()))
        case .deleteWill: return .delete(.will(session: try self.session()))
        case .endSession: return .deleteSession(try self.session())
        }
    }

    private mutating func value(_ kind: ChangeKind, _ flags: UInt8) throws(LinkError) -> StoredValue {
        let hasOptional = flags & ChangeFlag.hasOptional != 0
        switch kind {
        case .putSetting: return .setting(Stored.Setting(name: try self.text(), value: try self.text()))
        case .putSession:
            var value = Stored.Session(
                number: try self.session(),
                clientID: try self.text(),
                userName: nil,
                expirySeconds: try self.number(),
                disconnectedAt: try self.number()
            )
            if hasOptional { value.userName = try self.text() }
            return .session(value)
        case .putSubscription:
            var value = Stored.Subscription(
                session: try self.session(),
                filter: try self.bytes(),
                options: try self.body.integer(),
                identifier: try self.subscriptionIdentifier(),
                share: try self.number()
            )
            guard value.options & 3 < 3 else { throw LinkError(.malformed, "a subscription has QoS 3") }
            if hasOptional { value.retainedFrom = try self.bytes() }
            return .subscription(value)
        case .putMessage: return .message(Stored.Message(number: try self.message(), record: try self.bytes()))
        case .putDelivery: return .delivery(try self.delivery(flags))
        case .putReceipt: return .receipt(Stored.Receipt(session: try self.session(), packetID: try self.number()))
        case .putWill:
            var value = Stored.Will(
                session: try self.session(),
                record: try self.bytes(),
                expirySeconds: nil,
                delaySeconds: try self.number(),
                dueAt: try self.number()
            )
            if hasOptional { value.expirySeconds = try self.number() }
            return .will(value)
        default: preconditionFailure("\(kind) has no value")
        }
    }

    private mutating func delivery(_ flags: UInt8) throws(LinkError) -> Stored.Delivery {
        let qos = flags >> ChangeFlag.qosShift & 3
        guard qos < 3 else { throw LinkError(.malformed, "a delivery has QoS 3") }
        return Stored.Delivery(
            session: try self.session(),
            message: try self.message(),
            qos: qos,
            packetID: try self.number(),
            isReceived: flags & ChangeFlag.isReceived != 0,
            retain: flags & ChangeFlag.retain != 0,
            share: try self.number(),
            identifier: try self.subscriptionIdentifier(),
            size: try self.number()
        )
    }

    // MARK: Fields

    private mutating func number<Number: FixedWidthInteger>() throws(LinkError) -> Number {
        guard let number = Number(exactly: try self.body.linkInteger()) else {
            throw LinkError(.malformed, "integer in a change is too large")
        }
        return number
    }

    private mutating func subscriptionIdentifier() throws(LinkError) -> UInt32 {
        let identifier: UInt32 = try self.number()
        guard Int(identifier) <= VariableByteInteger.max else {
            throw LinkError(.malformed, "a subscription identifier is too large")
        }
        return identifier
    }

    private mutating func bytes() throws(LinkError) -> [UInt8] {
        let count = try self.body.count(bytesEach: 1)
        return try self.body.bytes(count)
    }

    private mutating func text() throws(LinkError) -> String {
        guard let text = String(validating: try self.bytes(), as: UTF8.self) else {
            throw LinkError(.malformed, "string in a change is not valid UTF-8")
        }
        return text
    }

    private mutating func session() throws(LinkError) -> UInt64 {
        self.lastSession = try self.number(behind: self.lastSession)
        return self.lastSession
    }

    private mutating func message() throws(LinkError) -> UInt64 {
        self.lastMessage = try self.number(behind: self.lastMessage)
        return self.lastMessage
    }

    private mutating func number(behind last: UInt64) throws(LinkError) -> UInt64 {
        let difference = try self.body.linkInteger()
        return last &+ (difference >> 1 ^ (0 &- (difference & 1)))
    }
}
