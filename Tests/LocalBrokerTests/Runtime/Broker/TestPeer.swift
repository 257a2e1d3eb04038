import NIOCore
import Protocol
import TestSupport

@testable import LocalBroker

/// A peer node, attached to the broker as the cluster would attach it. Its state is accessed only on the link loop.
struct TestPeer: Sendable {
    struct Record: Hashable, Sendable {
        var topic: String
        var payload: String
        var qos: QoS
        var retain: Bool
        var hasStamp: Bool
        /// The share groups to which the message is addressed.
        var groups: [String] = []
        var hops: UInt8 = 0
    }

    let broker: Broker
    let outlet: NIOLoopBound<PeerOutlet>
    let slot: PeerSlot

    /// Adds routes to the peer for these filters, and waits until they are applied.
    func subscribe(_ filters: String..., qos: UInt8 = 2, isPersistent: Bool = false) async throws {
        let changes = filters.map {
            RouteChange(filter: Array($0.utf8), interest: RouteInterest(qos: qos, isPersistent: isPersistent))
        }
        try await self.onLink { self.broker.applyPeerRoutes(self.slot, changes) }
        _ = try await eventually { self.broker.shared.routes.poll() }
    }

    /// Sets the peer's members of a share group, and waits until the change is applied.
    func join(
        _ filter: String,
        online: UInt32,
        offline: OfflineMembers = .none,
        qos: UInt8 = 2,
        isPersistent: Bool = false
    ) async throws {
        let interest = RouteInterest(qos: qos, isPersistent: isPersistent, online: online, offline: offline)
        try await self.change(RouteChange(filter: octets(filter), interest: interest))
    }

    func leave(_ filter: String) async throws {
        try await self.change(RouteChange(filter: octets(filter), qos: nil))
    }

    private func change(_ change: RouteChange) async throws {
        try await self.onLink { self.broker.applyPeerRoutes(self.slot, [change]) }
        _ = try await eventually { self.broker.shared.routes.poll() }
    }

    /// Detaches the peer as if it had been declared dead, and dispatches the `untaken` messages again.
    func die(untaken: [Record] = []) async throws {
        try await self.onLink {
            self.broker.detachPeer(self.slot)
            var records = ByteBuffer()
            for record in untaken { record.append(to: &records) }
            if !untaken.isEmpty { self.broker.redispatch(records) }
        }
    }

    func setLinked(_ isLinked: Bool) async throws {
        try await self.onLink { self.broker.setLinked(self.slot, isLinked) }
    }

    func setOffline(_ isOffline: Bool) async throws {
        try await self.onLink { self.broker.setAbsent(self.outlet.value, isOffline) }
    }

    func setCongested(_ isCongested: Bool) async throws {
        try await self.onLink { self.broker.setCongested(self.slot, isCongested) }
    }

    func detach() async throws {
        try await self.onLink { self.broker.detachPeer(self.slot) }
    }

    /// All messages buffered for the peer so far.
    func records() async throws -> [Record] {
        try await self.onLink {
            var records: [Record] = []
            self.outlet.value.pending.withUnsafeReadableBytes { bytes in
                var at = 0
                while at < bytes.count, let (length, size) = MessageRecord.readInteger(bytes, at: at) {
                    let record = UnsafeRawBufferPointer(rebasing: bytes[(at + size)..<(at + size + length)])
                    if let message = MessageRecord.read(record) {
                        let groups = NamedGroups(message.groups)
                        let names = groups?.filters.map { String(decoding: $0, as: UTF8.self) } ?? []
                        records.append(
                            Record(
                                topic: message.topicText,
                                payload: message.payloadText,
                                qos: message.qos,
                                retain: message.retain,
                                hasStamp: message.stamp != 0,
                                groups: names,
                                hops: groups?.hops ?? 0
                            )
                        )
                    }
                    at += size + length
                }
            }
            return records
        }
    }

    /// Confirms that the peer has received `count` of the QoS 1 and 2 messages buffered for it.
    func confirm(_ count: UInt64) async throws {
        try await self.onLink { self.outlet.value.onFinished(count) }
    }

    /// Passes a message to the broker as if it had arrived on the peer's link.
    ///
    /// - Parameter stored: called when the required storage writes are complete, unless `areStored` is already true.
    @discardableResult
    func publish(
        _ topic: String,
        _ payload: String,
        qos: QoS = .atLeastOnce,
        stamp: UInt64 = 0,
        groups: [String] = [],
        hops: UInt8 = 1,
        job: MessageID = .absent,
        origin: MessageOrigin? = nil,
        stored: @escaping @Sendable () -> Void = {}
    ) async throws -> (count: Int, areStored: Bool) {
        try await self.onLink {
            var buffer = ByteBuffer()
            if !groups.isEmpty {
                let record = Record(
                    topic: topic,
                    payload: payload,
                    qos: qos,
                    retain: false,
                    hasStamp: false,
                    groups: groups,
                    hops: hops
                )
                record.append(to: &buffer, id: job)
                return buffer.withUnsafeReadableBytes { self.broker.publishFromPeer(self.slot, $0, stored: stored) }
            }
            var bytes = ByteBuffer()
            origin?.write(to: &bytes)
            withMessage(topic: topic, payload: payload, qos: qos, retain: stamp != 0, stamp: stamp) { message in
                bytes.withUnsafeReadableBytes { bytes in
                    var message = message
                    message.origin = bytes
                    MessageRecord.appendWithLength(message, qos: qos, to: &buffer)
                }
            }
            return buffer.withUnsafeReadableBytes { self.broker.publishFromPeer(self.slot, $0, stored: stored) }
        }
    }

    private func onLink<Result: Sendable>(_ body: @escaping @Sendable () -> Result) async throws -> Result {
        try await self.broker.linkLoop.submit(body).get()
    }
}

extension TestPeer.Record {
    /// Appends the message as a record that is addressed to share groups.
    fileprivate func append(to buffer: inout ByteBuffer, id: MessageID = .absent) {
        var names = ByteBuffer()
        NamedGroups.begin(key: 7, hops: self.hops, in: &names)
        for group in self.groups { NamedGroups.add(octets(group), to: &names) }
        names.withUnsafeReadableBytes { names in
            withMessage(topic: self.topic, payload: self.payload, qos: self.qos) { message in
                var message = message
                message.groups = names
                message.id = id
                MessageRecord.appendWithLength(message, qos: self.qos, to: &buffer)
            }
        }
    }
}

extension TestBroker {
    /// - Parameter confirms: whether the peer immediately confirms every message buffered for it.
    func attachPeer(_ name: String, confirms: Bool = true) async throws -> TestPeer {
        let broker = self.broker
        return try await broker.linkLoop.submit {
            let outlet = broker.attachPeer(name: name)
            if confirms { outlet.onPending = { [unowned outlet] in outlet.onFinished(outlet.appended) } }
            return TestPeer(
                broker: broker,
                outlet: NIOLoopBound(outlet, eventLoop: broker.linkLoop),
                slot: outlet.slot
            )
        }.get()
    }
}
