import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Slow hooks")
struct WaitingHookTests {
    @Test(
        "a client's messages stay in order however long the publish hook takes for each",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func order(version: ProtocolVersion) async throws {
        let hook = PublishHook(topics: ["slow/#"]) { message, _ in
            if let number = Int(message.text), number % 7 == 0 {
                // This simulates a slow hook. The test does not depend on the duration.
                try await Task.sleep(for: .microseconds(number % 5 * 300))
            }
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#")
            let client = try await broker.connect("c", version)
            let count = 600
            for start in stride(from: 0, to: count, by: 50) {
                let packets = (start..<(start + 50)).map { number -> Packet in
                    let qos = QoS(rawValue: UInt8(number % 3)) ?? .atMostOnce
                    let id = qos == .atMostOnce ? 0 : UInt16(number + 1)
                    return .message(number % 4 == 0 ? "quick" : "slow/1", "\(number)", qos, id: id)
                }
                try await client.send(bytes: client.encode(packets))
            }
            for number in 0..<count {
                let message = try await subscriber.nextMessage()
                #expect(message.text == "\(number)")
                guard message.qos == .atLeastOnce else { continue }
                try await subscriber.send(.ack(Ack(.pubAck, packetID: message.packetID)))
            }
            for number in 0..<count where number % 3 != 0 {
                try await client.expectAck(number % 3 == 1 ? .pubAck : .pubRec, UInt16(number + 1))
            }
        }
    }

    @Test("an asynchronous publish hook runs concurrently for different clients")
    func sideBySide() async throws {
        let gate = HookGate()
        let hook = PublishHook { _, _ in
            await gate.wait()
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            var clients: [TestClient] = []
            for index in 0..<40 {
                let client = try await broker.connect("c\(index)")
                try await client.send(.message("a", "x", .atLeastOnce, id: 1))
                clients.append(client)
            }
            try await eventually("all are asked about at once") { gate.count == 40 }
            gate.open()
            for client in clients { try await client.expectAck(.pubAck, 1) }
        }
    }

    @Test("hook calls beyond the concurrency limit wait instead of being refused")
    func turns() async throws {
        let gate = HookGate()
        let hook = PublishHook { _, _ in
            await gate.wait()
            return .accept
        }
        let configuration = BrokerConfiguration.hooked {
            $0.hooks.publish = hook
            $0.access.maximumPendingDecisions = 2
        }
        try await TestBroker.run(configuration) { broker in
            var clients: [TestClient] = []
            for index in 0..<6 {
                let client = try await broker.connect("c\(index)")
                try await client.send(.message("a", "x", .atLeastOnce, id: 1))
                clients.append(client)
            }
            let turns = broker.broker.shared.access.checks.hooks.scheduler
            try await eventually("two are asked about") { gate.count == 2 && turns.waitingCount == 4 }
            gate.open()
            for client in clients { try await client.expectAck(.pubAck, 1) }
        }
    }

    @Test(
        "if a client disconnects while the publish hook is running, its messages are still delivered, before its will",
        arguments: [false, true]
    )
    func clientDisconnected(sendsDisconnect: Bool) async throws {
        let gate = HookGate()
        let hook = PublishHook(topics: ["a"]) { _, _ in
            await gate.wait()
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#")
            let client = try await broker.connect("c", will: Will(topic: "will", payload: []))
            try await client.send(
                .message("a", "0"),
                .message("a", "1", .atLeastOnce, id: 1),
                .message("a", "2", .exactlyOnce, id: 2),
                .message("b", "3")
            )
            try await eventually("the hook is asked") { gate.count == 1 }
            try await client.send(.message("a", "4"))
            if sendsDisconnect { try await client.send(.disconnect(Disconnect())) }
            try await client.abort()
            try await eventually("its socket is closed") { broker.broker.shared.admission.count == 1 }
            gate.open()
            try await subscriber.expectMessage("a", "0", .atMostOnce)
            try await subscriber.expectMessage("a", "1", .atLeastOnce)
            try await subscriber.expectMessage("a", "2", .atLeastOnce)
            try await subscriber.expectMessage("b", "3", .atMostOnce)
            try await subscriber.expectMessage("a", "4", .atMostOnce)
            if !sendsDisconnect { try await subscriber.expectMessage("will", "", .atMostOnce) }
            try await eventually("the client's session ends") { broker.sessionCount == 1 }
            try await subscriber.expectNothing()
        }
    }

    @Test("with an asynchronous publish hook, messages are delivered even if their publisher disconnects at once")
    func closedAtOnce() async throws {
        let hook = PublishHook { _, _ in
            await Task.yield()
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#")
            for round in 0..<20 {
                let client = try await broker.connect("c\(round)")
                try await client.send(.message("\(round)", "1"), .message("\(round)", "2", .atLeastOnce, id: 1))
                try await client.abort()
                try await subscriber.expectMessage("\(round)", "1", .atMostOnce)
                try await subscriber.expectMessage("\(round)", "2")
            }
            try await eventually("all sessions end") { broker.sessionCount == 1 }
        }
    }

    @Test("a burst of 600 messages that the publish hook accepts reaches each of 60 subscribers in order")
    func manyReceivers() async throws {
        let hook = PublishHook { _, _ in .accept }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            var subscribers: [TestClient] = []
            for index in 0..<60 {
                let subscriber = try await broker.connect("s\(index)")
                try await subscriber.subscribe("#", .atMostOnce)
                subscribers.append(subscriber)
            }
            let client = try await broker.connect("c")
            let count = 600
            #expect(count * subscribers.count > 2 * Delivery.workMax)
            try await client.send(bytes: client.encode((0..<count).map { .message("a", "\($0)") }))
            for subscriber in subscribers {
                for number in 0..<count { #expect(try await subscriber.nextMessage().text == "\(number)") }
            }
            try await client.publish("a", "last")
        }
    }

    @Test("the broker can stop while a call to the publish hook hangs")
    func stops() async throws {
        let gate = HookGate()
        let record = HookRecord()
        let hook = PublishHook { message, _ in
            record.add(message.text)
            await gate.wait()
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            let client = try await broker.connect("c")
            try await client.send(.message("a", "1"), .message("a", "2"))
            try await eventually("the hook hangs") { gate.count == 1 }
        }
        gate.open()
        #expect(record.all == ["1"])
    }

    @Test("a session takeover while the publish hook is running loses no message, not even at QoS 0")
    func takenOver() async throws {
        let gate = HookGate()
        let hook = PublishHook { message, _ in
            if message.text == "0" { await gate.wait() }
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#")
            let client = try await broker.connect("c", isPersistent: true)
            try await client.send(.message("a", "0"), .message("a", "1", .atLeastOnce, id: 1))
            try await eventually("the hook is asked") { gate.count == 1 }
            let back = try await broker.reconnect("c")
            try await client.expectClosed(.sessionTakenOver)
            gate.open()
            try await subscriber.expectMessage("a", "0", .atMostOnce)
            try await back.send(.message("a", "1", .atLeastOnce, dup: true, id: 1))
            try await back.expectAck(.pubAck, 1)
            try await subscriber.expectMessage("a", "1")
            try await subscriber.expectNothing()
        }
    }

    @Test(
        "if the publish hook hangs on a message, that message times out and other clients can still publish",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func hangs(version: ProtocolVersion) async throws {
        let clock = DecisionClock()
        let gate = HookGate()
        let hook = PublishHook(topics: ["h/#"]) { message, _ in
            if message.topic == "h/never" { await gate.wait() }
            return .accept
        }
        let configuration = BrokerConfiguration.hooked {
            $0.hooks.publish = hook
            $0.access.decisionTimer = clock.timer
        }
        try await TestBroker.run(configuration) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#")
            let client = try await broker.connect("c", version)
            try await client.send(
                .message("h/1", "x", .atLeastOnce, id: 1),
                .message("h/never", "x", .atLeastOnce, id: 2),
                .message("h/2", "x", .atLeastOnce, id: 3)
            )
            try await eventually("the hook hangs") { gate.count == 1 }
            // The earlier message does not wait for the one that hangs.
            try await client.expectAck(.pubAck, 1)
            try await subscriber.expectMessage("h/1", "x")
            try await broker.connect("other").publish("h/3", "x")
            try await subscriber.expectMessage("h/3", "x")
            try await eventually("the time is over") {
                if broker.hookFailures == 1 { return true }
                // A timer that fires again after the failure would also time out the next message.
                _ = clock.end(unless: { broker.hookFailures > 0 })
                return false
            }
            if version == .v5 {
                try await client.expectAck(.pubAck, 2, .implementationSpecificError)
                try await client.expectAck(.pubAck, 3)
            } else {
                try await client.expectClosed()
            }
            if version == .v5 { try await subscriber.expectMessage("h/2", "x") }
            try await subscriber.expectNothing()
            gate.open()
        }
    }

    @Test("when all running hook calls hang, the calls that are waiting to start also time out")
    func allHang() async throws {
        let clock = DecisionClock()
        let gate = HookGate()
        let hook = PublishHook { _, _ in
            await gate.wait()
            return .accept
        }
        let configuration = BrokerConfiguration.hooked {
            $0.hooks.publish = hook
            $0.access.decisionTimer = clock.timer
            $0.access.maximumPendingDecisions = 1
        }
        try await TestBroker.run(configuration) { broker in
            let first = try await broker.connect("c1")
            try await first.send(.message("a", "x", .atLeastOnce, id: 1))
            try await eventually("the hook hangs") { gate.count == 1 }
            let second = try await broker.connect("c2")
            try await second.send(.message("a", "x", .atLeastOnce, id: 1), .message("a", "x", .atLeastOnce, id: 2))
            try await eventually("the time is over") {
                if broker.hookFailures == 3 { return true }
                _ = clock.end()
                return false
            }
            try await first.expectAck(.pubAck, 1, .implementationSpecificError)
            try await second.expectAck(.pubAck, 1, .implementationSpecificError)
            try await second.expectAck(.pubAck, 2, .implementationSpecificError)
            gate.open()
        }
    }

    @Test("while a hook hangs on a client's packet, the broker reads only a limited amount of data from that client")
    func bounded() async throws {
        let gate = HookGate()
        let hook = PublishHook { _, _ in
            await gate.wait()
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            let client = try await broker.connect("c")
            try await client.send(.message("a", "x"))
            try await eventually("the hook hangs") { gate.count == 1 }
            let before = await broker.statistics.bytesReceived
            let count = 400
            let sent = Atomic(0)
            let payload = String(repeating: "x", count: 50_000)
            async let sending: Void = {
                for _ in 0..<count {
                    try await client.send(.message("a", payload))
                    sent.add(1, ordering: .relaxed)
                }
            }()
            // Another client is still served.
            let other = try await broker.connect("other")
            for _ in 0..<200 { try await other.expectNothing() }
            #expect(await broker.statistics.bytesReceived - before < 2_000_000)
            #expect(sent.load(ordering: .relaxed) < count)
            gate.open()
            try await sending
            try await client.expectNothing()
            #expect(await broker.statistics.messagesReceived == count + 1)
        }
    }
}
