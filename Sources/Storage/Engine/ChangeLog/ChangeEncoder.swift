import Support

/// The first byte of an encoded change. The values are part of the file format.
enum ChangeTag: UInt8 {
    case putSetting = 1
    case putSession, putSubscription, putMessage, putDelivery, putReceipt, putWill, putRetained
    case deleteSetting = 17
    case deleteSessionRow, deleteSubscription, deleteMessage, deleteDelivery, deleteReceipt, deleteWill, deleteTopic
    case deleteSession = 33
    case deleteRetained
}

/// Encodes changes for the change log. Integers are LEB128, byte strings have a length prefix, and a flag precedes an
/// optional field.
struct ChangeEncoder {
    var bytes: [UInt8] = []

    mutating func add(_ change: StorageChange) {
        switch change {
        case .put(let value): self.put(value)
        case .delete(let key): self.delete(key)
        case .deleteSession(let number): self.begin(.deleteSession, number)
        case .deleteRetained(let topic, let stamp):
            self.begin(.deleteRetained, stamp)
            self.blob(topic)
        }
    }

    private mutating func put(_ value: StoredValue) {
        switch value {
        case .setting(let value):
            self.bytes.append(ChangeTag.putSetting.rawValue)
            self.blob(value.name.utf8)
            self.blob(value.value.utf8)
        case .session(let value):
            self.begin(.putSession, value.number)
            self.blob(value.clientID.utf8)
            self.flag(value.userName != nil)
            if let name = value.userName { self.blob(name.utf8) }
            self.integer(value.expirySeconds)
            self.integer(value.disconnectedAt)
        case .subscription(let value):
            self.begin(.putSubscription, value.session)
            self.blob(value.filter)
            self.integer(value.options)
            self.integer(value.identifier)
            self.integer(value.share)
            self.flag(value.retainedFrom != nil)
            if let topic = value.retainedFrom { self.blob(topic) }
        case .message(let value):
            self.begin(.putMessage, value.number)
            self.blob(value.record)
        case .delivery(let value):
            self.begin(.putDelivery, value.session)
            self.integer(value.message)
            self.integer(value.qos)
            self.integer(value.packetID)
            self.flag(value.isReceived)
            self.flag(value.retain)
            self.integer(value.share)
            self.integer(value.identifier)
            self.integer(value.size)
        case .receipt(let value):
            self.begin(.putReceipt, value.session)
            self.integer(value.packetID)
        case .will(let value):
            self.begin(.putWill, value.session)
            self.blob(value.record)
            self.flag(value.expirySeconds != nil)
            if let seconds = value.expirySeconds { self.integer(seconds) }
            self.integer(value.delaySeconds)
            self.integer(value.dueAt)
        case .retained(let value):
            self.begin(.putRetained, value.stamp)
            self.blob(value.topic)
            self.blob(value.record)
        }
    }

    private mutating func delete(_ key: StorageKey) {
        switch key {
        case .setting(let name):
            self.bytes.append(ChangeTag.deleteSetting.rawValue)
            self.blob(name.utf8)
        case .session(let number): self.begin(.deleteSessionRow, number)
        case .subscription(let session, let filter):
            self.begin(.deleteSubscription, session)
            self.blob(filter)
        case .message(let number): self.begin(.deleteMessage, number)
        case .delivery(let session, let message):
            self.begin(.deleteDelivery, session)
            self.integer(message)
        case .receipt(let session, let packetID):
            self.begin(.deleteReceipt, session)
            self.integer(packetID)
        case .will(let session): self.begin(.deleteWill, session)
        case .retained(let topic):
            self.bytes.append(ChangeTag.deleteTopic.rawValue)
            self.blob(topic)
        }
    }

    private mutating func begin(_ tag: ChangeTag, _ number: UInt64) {
        self.bytes.append(tag.rawValue)
        self.integer(number)
    }

    private mutating func flag(_ isSet: Bool) {
        self.bytes.append(isSet ? 1 : 0)
    }

    private mutating func integer(_ number: some FixedWidthInteger) {
        LEB128.forEachByte(of: UInt64(truncatingIfNeeded: number)) { self.bytes.append($0) }
    }

    private mutating func blob(_ content: some Collection<UInt8>) {
        self.integer(content.count)
        self.bytes.append(contentsOf: content)
    }
}
