import NIOCore
import Protocol

/// The encoding in which a session is sent to another node. Integers are big-endian.
///
/// ```
/// subscriptions   count u32, { options u8, identifier u32, filter }
/// state           version u8 = 3, expiry u32, last packet identifier u16,
///                 count u32, { packet identifier u16 }                     QoS 2 of the client, not released
///                 count u32, { options u8, identifier u32, filter, key }   retained messages that are owed
///                 count u16, { number u16, filter }                        shared subscriptions by number
///                 count u32, { state u8, QoS and retain u8, packet identifier u16, share u16, identifier u32,
///                              length u32, record }                        messages, in order
///                 offline u8, if 1: milliseconds until the end u64 (all ones: none), will u8,
///                          if 1: milliseconds until it is due u64, delay u32, expires u8, expiry u32,
///                                length u32, record
///                 former u8, if 1: boot epoch u64, batch u64,                after a failover: `FailedPrimary`
///                          count u32, { packet identifier u16, batch u64, copied u8 }
///                 count u32, { packet identifier u16 }                     PUBREL is owed; twice if it is carried
///                 merge epoch u64
///                 ledger u8, if 1: `SessionLedger`; provisional u8, if 1: `ProvisionalSession`
///                 `NumberRuns`                                             the history, which may be empty
///                 count u16, { packet identifier u16, fingerprint u64 }    only if there are `ReceiptFingerprints`
/// filter, key     length u16, bytes
/// ```
///
/// A state whose earlier messages were sent in pages is preceded by `afterPages`. Within one process, a message of a page
/// can have `lentFlag` beside its QoS. Its record then lacks the payload, and is followed by a token u64 (`PayloadLoans`).
enum SessionImage {
    private static let version: UInt8 = 3
    static let afterPages: UInt8 = 0
    private static let retainFlag: UInt8 = 0x80
    private static let lentFlag: UInt8 = 0x40

    /// An upper bound on the size of an encoded session. It is generous, because the other node's limits may be higher.
    static func bytesMax(_ configuration: BrokerConfiguration) -> Int {
        2 * configuration.maximumQueuedBytes + 64 * 1024 * 1024
    }

    // MARK: Writing

    static func encode(_ subscriptions: HeldSubscriptions) -> ByteBuffer {
        var buffer = ByteBuffer()
        buffer.writeInteger(UInt32(subscriptions.count))
        for (filter, held) in subscriptions {
            buffer.writeInteger(held.options.rawValue & 0b1111)
            buffer.writeInteger(held.identifier)
            buffer.writeShort(filter.bytes)
        }
        return buffer
    }

    static func encode(_ state: SessionState, nowMilliseconds: UInt64) -> ByteBuffer {
        var buffer = ByteBufferAllocator().buffer(capacity: 1024 + state.queue.byteCount)
        buffer.writeInteger(self.version)
        buffer.writeInteger(state.expirySeconds)
        buffer.writeInteger(state.queue.lastPacketID)
        // Unconfirmed packet identifiers, such as those from before this node's restart, are left out. If the client
        // retransmits such a message, the destination must accept it.
        buffer.writePacketIDs(state.received.all.filter { !state.unconfirmed.contains($0) })
        buffer.writeInteger(UInt32(state.retained.count))
        for delivery in state.retained {
            buffer.writeInteger(delivery.options.rawValue & 0b1111)
            buffer.writeInteger(delivery.subscriptionIdentifier)
            buffer.writeShort(delivery.filter)
            buffer.writeShort(delivery.cursor.key)
        }
        let shares = state.shares.all
        buffer.writeInteger(UInt16(shares.count))
        for (number, filter) in shares {
            buffer.writeInteger(number)
            buffer.writeShort(filter)
        }
        self.encode(state.queue, into: &buffer)
        self.encode(state.occasional.offlineDeadlines, nowMilliseconds, into: &buffer)
        self.encode(state.failedPrimary, into: &buffer)
        // Writing an identifier twice marks it as carried (`carriedIdentifiers`).
        let carried: [UInt16] = state.occasional.carriedIdentifiers.all.filter {
            !state.occasional.owedReleases.contains($0)
        }
        buffer.writePacketIDs(state.occasional.owedReleases.all + carried + carried)
        buffer.writeInteger(state.occasional.mergeEpoch)
        buffer.writeInteger(state.hasLedger ? 1 : 0 as UInt8)
        state.ledger?.encode(into: &buffer)
        buffer.writeInteger(state.provisional == nil ? 0 : 1 as UInt8)
        state.provisional?.encode(into: &buffer)
        let history: NumberRuns = state.history?.all ?? NumberRuns()
        history.encode(into: &buffer)
        state.fingerprints?.encode(into: &buffer)
        return buffer
    }

    private static func encode(_ failedPrimary: FailedPrimary?, into buffer: inout ByteBuffer) {
        buffer.writeInteger(failedPrimary == nil ? 0 : 1 as UInt8)
        guard let failedPrimary else { return }
        buffer.writeInteger(failedPrimary.node)
        buffer.writeInteger(failedPrimary.batch)
        let messages = failedPrimary.messages.filter { !$0.isRetransmitted }
        buffer.writeInteger(UInt32(messages.count))
        for message in messages {
            buffer.writeInteger(message.packetID)
            buffer.writeInteger(message.batch)
            buffer.writeInteger(message.isReplicated ? 1 : 0 as UInt8)
        }
    }

    /// Clocks differ between nodes, so times are sent as durations from now.
    private static func encode(_ deadlines: OfflineDeadlines?, _ now: UInt64, into buffer: inout ByteBuffer) {
        buffer.writeInteger(deadlines == nil ? 0 : 1 as UInt8)
        guard let deadlines else { return }
        buffer.writeInteger(deadlines.endsAt.map { max($0, now) - now } ?? .max)
        buffer.writeInteger(deadlines.will == nil ? 0 : 1 as UInt8)
        guard let will = deadlines.will else { return }
        buffer.writeInteger(max(deadlines.willDueAt, now) - now)
        buffer.writeInteger(will.delaySeconds)
        buffer.writeInteger(will.expirySeconds == nil ? 0 : 1 as UInt8)
        buffer.writeInteger(will.expirySeconds ?? 0)
        var record = ByteBuffer()
        will.withMessage(expiry: 0) { MessageRecord.append($0, qos: will.qos, to: &record) }
        buffer.writeInteger(UInt32(record.readableBytes))
        buffer.writeBuffer(&record)
    }

    /// Encodes messages without their session, for a page or a residual queue.
    ///
    /// - Parameter lend: returns a token that replaces a payload, or nil to have the payload copied.
    static func encode(messages queue: SessionQueue, lend: (SharedPayload) -> UInt64? = { _ in nil }) -> ByteBuffer {
        var buffer = ByteBufferAllocator().buffer(capacity: 64 + min(queue.byteCount, PayloadLoans.bytesMin))
        self.encode(queue, into: &buffer, lend: lend)
        return buffer
    }

    private static func encode(
        _ queue: SessionQueue,
        into buffer: inout ByteBuffer,
        lend: (SharedPayload) -> UInt64? = { _ in nil }
    ) {
        let place = buffer.writerIndex
        var count: UInt32 = 0
        buffer.writeInteger(count)
        queue.forEachUnfinished { entry, record in
            count += 1
            buffer.writeInteger(entry.state.rawValue)
            let token: UInt64? = record.payload.flatMap(lend)
            let flags: UInt8 = (entry.retain ? self.retainFlag : 0) | (token == nil ? 0 : self.lentFlag)
            buffer.writeInteger(entry.qos.rawValue | flags)
            buffer.writeInteger(entry.packetID)
            buffer.writeInteger(entry.share)
            buffer.writeInteger(entry.subscriptionIdentifier)
            let copied: RecordView = token == nil ? record : RecordView(record.head)
            buffer.writeInteger(UInt32(copied.count))
            copied.append(to: &buffer)
            if let token { buffer.writeInteger(token) }
        }
        buffer.setInteger(count, at: place)
    }

    // MARK: Reading

    /// - Returns: nil if the bytes are not what `encode` writes.
    static func decodeSubscriptions(_ bytes: ByteBuffer) -> [(filter: [UInt8], held: HeldSubscription)]? {
        var bytes = bytes
        guard let count = bytes.readInteger(as: UInt32.self), Int(count) <= bytes.readableBytes / 8 else { return nil }
        var subscriptions: [([UInt8], HeldSubscription)] = []
        subscriptions.reserveCapacity(Int(count))
        for _ in 0..<count {
            guard let (options, identifier) = bytes.readOptions(), let filter = bytes.readFilter() else { return nil }
            subscriptions.append((filter, HeldSubscription(options: options, identifier: identifier)))
        }
        return bytes.readableBytes == 0 ? subscriptions : nil
    }

    /// - Parameters:
    ///   - subscribed: the session that was created from the subscriptions, which are sent first. It supplies the
    ///     numbers of the shared subscriptions.
    ///   - shift: how far this node's clock for message expiry is ahead of the source's.
    /// - Returns: nil if the bytes are not what `encode` writes.
    static func decode(
        _ bytes: ByteBuffer,
        subscribed: SessionState,
        nowMilliseconds: UInt64,
        shift: Int64 = 0
    ) -> SessionState? {
        self.decodeWithShares(bytes, subscribed: subscribed, nowMilliseconds: nowMilliseconds, shift: shift)?.state
    }

    /// Like `decode`, but also returns this node's number for each of the other node's shared subscriptions.
    static func decodeWithShares(
        _ bytes: ByteBuffer,
        subscribed: SessionState,
        nowMilliseconds: UInt64,
        shift: Int64
    ) -> (state: SessionState, shares: [UInt16: UInt16])? {
        var bytes = bytes
        var state = SessionState()
        state.subscriptions = subscribed.subscriptions
        state.filterBytes = subscribed.filterBytes
        state.shares = subscribed.shares
        state.isOfflineInGroups = subscribed.isOfflineInGroups
        state.userName = subscribed.userName
        guard bytes.readInteger(as: UInt8.self) == self.version,
            let expiry = bytes.readInteger(as: UInt32.self),
            let lastPacketID = bytes.readInteger(as: UInt16.self),
            bytes.readPacketIDs({ _ = state.received.insert($0) })
        else { return nil }
        state.expirySeconds = expiry
        guard self.decodeRetained(&bytes, into: &state), let shares = self.decodeShares(&bytes, into: &state),
            self.decodeQueue(&bytes, shares, shift, into: &state),
            self.decodeOfflineDeadlines(&bytes, nowMilliseconds, into: &state),
            self.decodeFailedPrimary(&bytes, into: &state), self.decodeReleases(&bytes, into: &state),
            self.decodeReconciliation(&bytes, into: &state)
        else { return nil }
        state.queue.lastPacketID = lastPacketID
        return bytes.readableBytes == 0 ? (state: state, shares: shares) : nil
    }

    /// - Returns: nil if the bytes are not what `encode(messages:)` writes.
    static func decodeMessages(_ bytes: ByteBuffer, shift: Int64 = 0, shares: [UInt16: UInt16] = [:]) -> SessionQueue? {
        var bytes = bytes
        var state = SessionState()
        guard self.decodeQueue(&bytes, shares, shift, into: &state), bytes.readableBytes == 0 else { return nil }
        return state.queue
    }

    private static func decodeReconciliation(_ bytes: inout ByteBuffer, into state: inout SessionState) -> Bool {
        guard let mergeEpoch = bytes.readInteger(as: UInt64.self) else { return false }
        state.occasional.mergeEpoch = mergeEpoch
        guard let hasLedger = bytes.readFlag() else { return false }
        if hasLedger { state.ledger = SessionLedger.decode(&bytes) }
        guard hasLedger == state.hasLedger, let isProvisional = bytes.readFlag() else { return false }
        if isProvisional { state.provisional = ProvisionalSession.decode(&bytes) }
        guard let history = NumberRuns.decode(&bytes) else { return false }
        if !history.isEmpty { state.history = DeliveryHistory(history) }
        if bytes.readableBytes > 0 {
            guard let fingerprints = ReceiptFingerprints.decode(&bytes) else { return false }
            state.fingerprints = fingerprints
        }
        return isProvisional == (state.provisional != nil)
    }

    private static func decodeReleases(_ bytes: inout ByteBuffer, into state: inout SessionState) -> Bool {
        bytes.readPacketIDs { packetID in
            guard !state.occasional.owedReleases.insert(packetID) else { return }
            _ = state.occasional.owedReleases.remove(packetID)
            _ = state.occasional.carriedIdentifiers.insert(packetID)
        }
    }

    private static func decodeFailedPrimary(_ bytes: inout ByteBuffer, into state: inout SessionState) -> Bool {
        guard let hasFailedPrimary = bytes.readFlag() else { return false }
        guard hasFailedPrimary else { return true }
        guard let node = bytes.readInteger(as: UInt64.self), let batch = bytes.readInteger(as: UInt64.self),
            let count = bytes.readInteger(as: UInt32.self), Int(count) <= bytes.readableBytes / 11
        else { return false }
        var messages: [FailedPrimary.Message] = []
        for _ in 0..<count {
            guard let packetID = bytes.readInteger(as: UInt16.self), let batch = bytes.readInteger(as: UInt64.self),
                let isReplicated = bytes.readFlag()
            else { return false }
            messages.append(FailedPrimary.Message(packetID: packetID, batch: batch, isReplicated: isReplicated))
        }
        state.failedPrimary = FailedPrimary(node: node, batch: batch, messages: messages)
        return true
    }

    private static func decodeOfflineDeadlines(
        _ bytes: inout ByteBuffer,
        _ now: UInt64,
        into state: inout SessionState
    ) -> Bool {
        guard let isOffline = bytes.readFlag() else { return false }
        guard isOffline else { return true }
        guard let left = bytes.readInteger(as: UInt64.self), let hasWill = bytes.readFlag() else { return false }
        let endsAt = left == .max ? nil : now + min(left, UInt64(UInt32.max) * 1_000)
        var will: StoredWill?
        var dueIn: UInt64 = 0
        if hasWill {
            guard let due = bytes.readInteger(as: UInt64.self), let delay = bytes.readInteger(as: UInt32.self),
                let expires = bytes.readFlag(), let expiry = bytes.readInteger(as: UInt32.self),
                let length = bytes.readInteger(as: UInt32.self), let record = bytes.readBytes(length: Int(length))
            else { return false }
            let stored = Stored.Will(
                session: 0,
                record: record,
                expirySeconds: expires ? expiry : nil,
                delaySeconds: delay,
                dueAt: 0
            )
            will = StoredWill(stored)
            guard will != nil else { return false }
            dueIn = min(due, UInt64(UInt32.max) * 1_000)
        }
        state.occasional.offlineDeadlines = OfflineDeadlines(endsAt: endsAt, will: will, willDueAt: now + dueIn)
        return true
    }

    private static func decodeRetained(_ bytes: inout ByteBuffer, into state: inout SessionState) -> Bool {
        guard let count = bytes.readInteger(as: UInt32.self), Int(count) <= bytes.readableBytes / 10 else {
            return false
        }
        for _ in 0..<count {
            guard let (options, identifier) = bytes.readOptions(), let filter = bytes.readFilter(),
                let key = bytes.readShort()
            else { return false }
            var delivery = RetainedDelivery(filter: filter, options: options, subscriptionIdentifier: identifier)
            delivery.cursor.key = key
            state.retained.append(delivery)
        }
        return true
    }

    /// - Returns: this node's number for each of the other node's shared subscriptions.
    private static func decodeShares(_ bytes: inout ByteBuffer, into state: inout SessionState) -> [UInt16: UInt16]? {
        guard let count = bytes.readInteger(as: UInt16.self) else { return nil }
        var shares: [UInt16: UInt16] = [:]
        for _ in 0..<count {
            guard let number = bytes.readInteger(as: UInt16.self), let filter = bytes.readFilter(), number > 0,
                let own = state.shares.assign(filter)
            else { return nil }
            shares[number] = own
        }
        return shares
    }

    private static func decodeQueue(
        _ bytes: inout ByteBuffer,
        _ shares: [UInt16: UInt16],
        _ shift: Int64,
        into state: inout SessionState
    ) -> Bool {
        guard let count = bytes.readInteger(as: UInt32.self), Int(count) <= bytes.readableBytes / 14 else {
            return false
        }
        for _ in 0..<count {
            guard let stage = bytes.readInteger(as: UInt8.self).flatMap(SessionQueue.State.init(rawValue:)),
                let flags = bytes.readInteger(as: UInt8.self), let qos = QoS(rawValue: flags & 0x3F),
                qos != .atMostOnce, let packetID = bytes.readInteger(as: UInt16.self),
                let share = bytes.readInteger(as: UInt16.self), let identifier = bytes.readInteger(as: UInt32.self),
                let length = bytes.readInteger(as: UInt32.self), var record = bytes.readSlice(length: Int(length)),
                let own = share == 0 ? 0 : shares[share], Int(identifier) <= VariableByteInteger.max
            else { return false }
            if shift != 0 { record.shiftExpiry(ofRecordAt: record.readerIndex, by: shift) }
            let isLent: Bool = flags & self.lentFlag != 0
            let lent: SharedPayload? = isLent ? bytes.readInteger(as: UInt64.self).flatMap(PayloadLoans.take) : nil
            guard isLent == (lent != nil) else { return false }
            let entry = SessionQueue.Entry(
                offset: 0,
                length: length + UInt32(lent?.count ?? 0),
                packetID: packetID,
                qos: qos,
                state: stage,
                retain: flags & self.retainFlag != 0,
                share: own,
                subscriptionIdentifier: identifier
            )
            let isAdded: Bool = record.withUnsafeReadableBytes { bytes in
                guard let lent else { return RecordView.sharing(bytes) { state.queue.add(migrated: $0, entry) } }
                defer { withExtendedLifetime(lent) {} }
                return state.queue.add(migrated: RecordView(bytes, payload: lent), entry)
            }
            guard isAdded else { return false }
        }
        return true
    }
}

extension ByteBuffer {
    /// Shifts the expiry of the last record in the buffer.
    fileprivate mutating func shiftExpiry(ofRecordAt index: Int, by shift: Int64) {
        let start = index - self.readerIndex
        self.withUnsafeMutableReadableBytes { bytes in
            MessageRecord.shiftExpiry(UnsafeMutableRawBufferPointer(rebasing: bytes[start...]), shift)
        }
    }

    fileprivate mutating func writePacketIDs(_ packetIDs: [UInt16]) {
        self.writeInteger(UInt32(packetIDs.count))
        for packetID in packetIDs { self.writeInteger(packetID) }
    }

    fileprivate mutating func readPacketIDs(_ add: (UInt16) -> Void) -> Bool {
        guard let count = self.readInteger(as: UInt32.self), Int(count) <= self.readableBytes / 2 else { return false }
        for _ in 0..<count {
            guard let packetID = self.readInteger(as: UInt16.self), packetID > 0 else { return false }
            add(packetID)
        }
        return true
    }

    fileprivate mutating func writeShort(_ bytes: [UInt8]) {
        self.writeInteger(UInt16(bytes.count))
        self.writeBytes(bytes)
    }

    fileprivate mutating func readShort() -> [UInt8]? {
        self.readInteger(as: UInt16.self).flatMap { self.readBytes(length: Int($0)) }
    }

    fileprivate mutating func readFilter() -> [UInt8]? {
        self.readShort().flatMap { $0.isEmpty ? nil : $0 }
    }

    fileprivate mutating func readFlag() -> Bool? {
        self.readInteger(as: UInt8.self).flatMap { $0 <= 1 ? $0 == 1 : nil }
    }

    fileprivate mutating func readOptions() -> (SubscriptionOptions, UInt32)? {
        guard let options = self.readInteger(as: UInt8.self), options & 0b1111_0000 == 0, options & 3 < 3,
            let identifier = self.readInteger(as: UInt32.self), Int(identifier) <= VariableByteInteger.max
        else { return nil }
        return (SubscriptionOptions(rawValue: options), identifier)
    }
}
