import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Wills, keep-alive and the end of connections")
struct WillTests {
    private func will(
        delay: UInt32? = nil,
        retain: Bool = false,
        qos: QoS = .atLeastOnce
    ) -> Will {
        var will = Will(topic: "will", payload: Array("gone".utf8), qos: qos, retain: retain)
        will.properties.willDelayInterval = delay
        return will
    }

    private func watcher(_ broker: TestBroker) async throws -> TestClient {
        let client = try await broker.connect("watcher")
        try await client.subscribe("will")
        return client
    }

    @Test("a client's will is published when its connection breaks", arguments: [ProtocolVersion.v31, .v311, .v5])
    func abort(version: ProtocolVersion) async throws {
        try await TestBroker.run { broker in
            let watcher = try await self.watcher(broker)
            let client = try await broker.connect("a", version, will: self.will())
            try await client.abort()
            try await watcher.expectMessage("will", "gone")
        }
    }

    @Test("a will with the RETAIN flag is delivered to later subscribers as a retained message")
    func retained() async throws {
        try await TestBroker.run { broker in
            let watcher = try await self.watcher(broker)
            try await broker.connect("a", will: self.will(retain: true)).abort()
            try await watcher.expectMessage("will", "gone")
            let late = try await broker.connect("late")
            try await late.subscribe("will")
            try await late.expectMessage("will", "gone", retain: true)
        }
    }

    @Test("a normal DISCONNECT discards the will, and a DISCONNECT with reason code 0x04 publishes it")
    func disconnect() async throws {
        try await TestBroker.run { broker in
            let watcher = try await self.watcher(broker)
            try await broker.connect("a", will: self.will()).disconnect()
            try await broker.connect("b", .v311, will: self.will()).disconnect()
            try await watcher.expectNothing()
            try await broker.connect("c", will: self.will()).disconnect(.disconnectWithWillMessage)
            try await watcher.expectMessage("will", "gone")
            try await watcher.expectNothing()
        }
    }

    @Test("a client's will is published when it is disconnected for a protocol error")
    func protocolError() async throws {
        try await TestBroker.run { broker in
            let watcher = try await self.watcher(broker)
            let client = try await broker.connect("a", will: self.will())
            try await client.send(.connect(.test("a")))
            try await client.expectClosed(.protocolError)
            try await watcher.expectMessage("will", "gone")
        }
    }

    @Test("a delayed will is published after its delay, unless the client reconnects first")
    func delay() async throws {
        try await TestBroker.run { broker in
            let watcher = try await self.watcher(broker)
            try await broker.connect("a", isPersistent: true, will: self.will(delay: 1)).abort()
            try await broker.connect("b", isPersistent: true, will: self.will(delay: 1000)).abort()
            #expect(try await eventually { try await broker.shard(of: "b") == nil })
            let back = try await broker.reconnect("b")
            try await watcher.expectMessage("will", "gone")
            // Ending the session would publish the will if it had not been discarded.
            try await back.disconnect(expiry: 0)
            #expect(try await eventually { broker.sessionCount == 2 })
            try await watcher.expectNothing()
        }
    }

    @Test("a delayed will is published early if its session ends before the delay has passed")
    func sessionEnd() async throws {
        try await TestBroker.run { broker in
            let watcher = try await self.watcher(broker)
            let expiring = try await broker.connect("a", will: self.will(delay: 1000)) { $0.sessionExpiryInterval = 1 }
            try await expiring.abort()
            try await watcher.expectMessage("will", "gone")
            try await broker.connect("b", will: self.will(delay: 1000)).abort()
            try await watcher.expectMessage("will", "gone")
            try await broker.connect("c", isPersistent: true, will: self.will(delay: 1000)).abort()
            #expect(try await eventually { try await broker.shard(of: "c") == nil })
            _ = try await broker.connect("c")
            try await watcher.expectMessage("will", "gone")
            try await watcher.expectNothing()
        }
    }

    @Test("a takeover publishes the old connection's will, unless the will is delayed and the session continues")
    func takeover() async throws {
        try await TestBroker.run { broker in
            let watcher = try await self.watcher(broker)
            _ = try await broker.connect("a", isPersistent: true, will: self.will())
            _ = try await broker.reconnect("a")
            try await watcher.expectMessage("will", "gone")
            _ = try await broker.connect("b", isPersistent: true, will: self.will(delay: 1000))
            _ = try await broker.reconnect("b")
            try await watcher.expectNothing()
            _ = try await broker.connect("c", isPersistent: true, will: self.will(delay: 1000))
            _ = try await broker.connect("c")
            try await watcher.expectMessage("will", "gone")
            _ = try await broker.connect("d", will: self.will(delay: 1000))
            _ = try await broker.connected(.test("d", isPersistent: true))
            try await watcher.expectMessage("will", "gone")
            try await watcher.expectNothing()
        }
    }

    @Test("a client silent for 1.5 keep-alive intervals is disconnected with reason 0x8D, and its will is published")
    func keepAlive() async throws {
        try await TestBroker.run { broker in
            let watcher = try await self.watcher(broker)
            let client = try await broker.connect("a", will: self.will(), keepAlive: 1)
            let old = try await broker.connect("b", .v311, will: self.will(), keepAlive: 1)
            try await client.expectClosed(.keepAliveTimeout)
            try await old.expectClosed()
            for _ in 0..<2 { try await watcher.expectMessage("will", "gone") }
        }
    }

    @Test("a stopping broker disconnects all clients (reason 0x8B in MQTT 5) and sends their wills to its peers")
    func stop() async throws {
        try await TestBroker.run { broker in
            let outlet = try await broker.attachPeer("peer")
            let client = try await broker.connect("a", will: self.will(retain: true))
            let old = try await broker.connect("b", .v311, will: self.will(retain: true))
            await broker.broker.closeClients()
            try await client.expectClosed(.serverShuttingDown)
            try await old.expectClosed()
            #expect(try await eventually { try await outlet.records().count == 2 })
        }
    }

    @Test("if a publisher closes its connection under backpressure, all its packets are processed, even DISCONNECT")
    func stalledEnd() async throws {
        try await TestBroker.run { broker in
            let watcher = try await self.watcher(broker)
            let outlet = try await broker.attachPeer("peer")
            try await outlet.subscribe("t")
            try await outlet.setCongested(true)
            let client = try await broker.connect("a", .v311, will: self.will())
            var packets = (1...100).map { Packet.message("t", "\($0)", .atLeastOnce, id: UInt16($0)) }
            packets.append(.disconnect(Disconnect()))
            try await client.send(bytes: client.encode(packets))
            try await client.expect(.ack(Ack(.pubAck, packetID: 1)))
            try await client.abort()
            #expect(try await eventually { broker.sessionCount == 1 })
            #expect(try await eventually { try await outlet.records().count == 100 })
            try await watcher.expectNothing()
        }
    }
}
