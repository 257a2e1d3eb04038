import NIOCore
import Protocol
import Testing

@testable import DunlinClient

@Suite("A client that uses all packet identifiers")
struct PacketIDExhaustionTests {
    private var session: ClientSession = ClientSession(filtersPerPacket: 100)
    private var queue: ClientQueue = ClientQueue()

    private mutating func connect() {
        let connAck = ConnAck(sessionPresent: true, reason: .success)
        let negotiated = NegotiatedSettings(connAck, version: .v5, keepAlive: 0, maximumInflight: 65_535)
        self.session.onConnected(negotiated, hasSession: true)
    }

    private mutating func subscribe() {
        self.session.subscriptions.add([Subscription(filter: "#", maximumQoS: .atLeastOnce)], for: 1)
        self.session.onReadersChanged()
    }

    /// Queues `count` messages, and sends as much as possible.
    private mutating func send(_ count: Int) {
        let message = OutgoingMessage(Message("a", "x", qos: .atLeastOnce))
        for _ in 0..<count { self.queue.append(message) }
        repeat {
            self.session.output.clear()
            self.session.sendWaiting(from: &self.queue, .now())
        } while self.session.output.readableBytes > 0
    }

    @Test(
        "if messages use all packet identifiers, the client sends a pending SUBSCRIBE as soon as an identifier is free"
    )
    mutating func request() {
        self.connect()
        self.send(65_536)
        self.subscribe()
        #expect(self.session.requests.isEmpty)
        _ = self.session.inFlight.settle(40_000)
        self.send(0)
        #expect(self.session.requests == [40_000])
        #expect(self.queue.count == 1)
    }

    @Test(
        "if a SUBSCRIBE takes the last packet identifier, the client's next message waits until an identifier is free"
    )
    mutating func message() {
        self.connect()
        self.subscribe()
        self.send(65_535)
        #expect(self.queue.count == 1)
        _ = self.session.inFlight.settle(40_000)
        self.send(0)
        #expect(self.queue.count == 0)
        #expect(self.session.inFlight.has(40_000))
    }
}
