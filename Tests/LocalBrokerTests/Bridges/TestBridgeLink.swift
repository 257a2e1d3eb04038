import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

/// The bridge's end of a link to the session `$bridge/hq`.
struct TestBridgeLink: Sendable {
    let client: TestClient
    let link: NIOLoopBound<BridgeSessionConnection>

    static func open(_ broker: Broker, window: Int = 0) async throws -> TestBridgeLink {
        let loop = broker.bridgeEventLoop(for: "hq")
        let bridge = try await loop.submit { () -> TestBridgeLink in
            var opened: BridgeSessionConnection?
            let client = try TestClient(open: { handler in
                let link = try broker.connectBridge(name: "hq", window: window, handler: handler)
                opened = link
                return link.channel
            })
            guard let opened else { throw TestClient.Failure.closed }
            return TestBridgeLink(client: client, link: NIOLoopBound(opened, eventLoop: loop))
        }.get()
        try await bridge.client.send(.connect(.test("$bridge/hq", isPersistent: true)))
        guard case .connAck(let response) = try await bridge.client.next() else { throw TestClient.Failure.closed }
        #expect(response.reason == .success)
        return bridge
    }

    func with<Value: Sendable>(_ body: @escaping @Sendable (BridgeSessionConnection) -> Value) async throws -> Value {
        try await self.link.eventLoop.submit { body(self.link.value) }.get()
    }

    /// Returns the next message without acknowledging it.
    func next() async throws -> Publish {
        guard let packet = try await self.client.next() else { throw TestClient.Failure.closed }
        guard case .publish(let message) = packet else { throw TestClient.Failure.unexpected(packet) }
        return message
    }

    /// Opens the window and acknowledges QoS 1 messages.
    func drain(_ count: Int) async throws -> [Publish] {
        try await self.with { $0.setWindow(100) }
        var messages: [Publish] = []
        for _ in 0..<count {
            let message = try await self.next()
            #expect(message.qos == .atLeastOnce)
            try await self.client.send(.ack(Ack(.pubAck, packetID: message.packetID)))
            messages.append(message)
        }
        try await self.client.expectNothing()
        return messages
    }
}
