import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Changes of clients")
struct ClientChangeTests {
    @Test("the client change callback reports a connect, a disconnect and the end of the session in that order")
    func order() async throws {
        try await TestBroker.run { broker in
            let reported = Mutex<[String]>([])
            broker.broker.onClientChange { client, change in reported.withLock { $0.append(change.text(for: client)) } }
            let client = try await broker.connect("c")
            try await client.disconnect()
            _ = try await eventually { reported.withLock(\.count) >= 3 }
            let ending = ConnectionEnding.goodbye(.normalDisconnection)
            #expect(
                reported.withLock { $0 } == [
                    "connected: c", "disconnected: c, \(ending)", "session ended: c, connection closed",
                ]
            )
        }
    }

    @Test("the client change callback reports dropped messages in batches, with the client ID and the cause")
    func dropped() async throws {
        try await TestBroker.run(.test { $0.maximumQueuedMessages = 10 }) { broker in
            let reported = Mutex<[DroppedMessages]>([])
            broker.broker.onClientChange { _, change in
                if case .dropped(let messages) = change { reported.withLock { $0.append(messages) } }
            }
            let offline = try await broker.connect("c", isPersistent: true)
            try await offline.subscribe("t")
            try await offline.disconnect()
            let publisher = try await broker.connect("p")
            for _ in 0..<50 { try await publisher.publish("t", "x") }
            let isComplete = try await eventually {
                let counts: [Int] = reported.withLock { $0.map(\.count) }
                return counts.reduce(0, +) == 40
            }
            #expect(isComplete)
            let messages: [DroppedMessages] = reported.withLock { $0 }
            #expect(messages.allSatisfy { $0.clientID == "c" && $0.cause == .queueFull })
            // Dropped messages are reported about once a second, not individually.
            #expect(messages.count < 10)
        }
    }

    @Test("a newline in a client ID is escaped in the description of a client's connect event")
    func escaping() {
        #expect(ClientChange.connected.text(for: "a\nb") == "connected: a\\u{a}b")
    }
}
