import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

/// Tests with lagging peers, which are unreachable while a session migrates.
extension CutoverTests {
    /// A residual backlog with these payloads, encoded as the source sends it.
    private func residual(_ payloads: [String]) -> ByteBuffer {
        var log = SessionQueue()
        for payload in payloads {
            withMessage(topic: "t", payload: payload) {
                log.append($0, SendOptions(qos: .atLeastOnce))
            }
        }
        return SessionImage.encode(messages: log)
    }

    private func takeResidual(of outgoing: OutgoingMigration) async throws -> [String] {
        let promise = outgoing.session.eventLoop.makePromise(of: ByteBuffer.self)
        try await outgoing.run { $0.takeResidual { promise.succeed($0) } }
        let log = try #require(SessionImage.decodeMessages(try await promise.futureResult.get()))
        var payloads: [String] = []
        log.forEachWaiting { _, record in payloads.append(MessageRecord.read(record)?.payloadText ?? "") }
        return payloads
    }

    @Test("after a migration, the source keeps queuing a lagging peer's messages until that peer's marker arrives")
    func leavesWithResidual() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            let laggingPeer = try await broker.attachPeer("c")
            let client = try await broker.connect("s", isPersistent: true)
            try await client.subscribe("t", .exactlyOnce)
            let outgoing = try #require(try await self.fence("s", at: broker))
            try await outgoing.run {
                $0.onMarker(from: nil)
                $0.onMarker(from: peer.slot)
            }
            #expect(self.payloads(try await outgoing.capture()).isEmpty)
            _ = try await laggingPeer.publish("t", "before")
            try await outgoing.run { $0.leave(keepsRoutes: true) }
            #expect(try await eventually { broker.sessionCount == 0 })

            // The client may return before the migration ends, and then gets a new session.
            let (again, response) = try await broker.connected(.test("s", isPersistent: true))
            #expect(!response.sessionPresent)
            try await again.subscribe("own")
            _ = try await peer.publish("t", "the new owner's")
            _ = try await laggingPeer.publish("t", "meanwhile")
            #expect(try await self.takeResidual(of: outgoing) == ["before", "meanwhile"])
            try await outgoing.run { $0.onMarker(from: laggingPeer.slot) }
            _ = try await laggingPeer.publish("t", "the new owner's too")
            _ = try await laggingPeer.publish("own", "here")
            try await again.expectMessage("own", "here")
            #expect(try await self.takeResidual(of: outgoing).isEmpty)
            try await outgoing.run { $0.forget() }
            #expect(
                try await eventually {
                    broker.broker.shared.routes.ownRoutes().map(\.filter) == [Array("own".utf8)]
                }
            )
            #expect(broker.sessionCount == 1)
        }
    }

    @Test(
        "after an aborted migration, the session has the messages that lagging peers sent meanwhile",
        arguments: [false, true]
    )
    func staysWithResidual(wasPassedOn: Bool) async throws {
        try await TestBroker.run { broker in
            let laggingPeer = try await broker.attachPeer("c")
            let client = try await broker.connect("s", isPersistent: true)
            try await client.subscribe("t")
            let outgoing = try #require(try await self.fence("s", at: broker))
            try await outgoing.run { $0.onMarker(from: nil) }
            _ = try await outgoing.capture()
            _ = try await laggingPeer.publish("t", "first")
            try await outgoing.run { $0.onMarker(from: laggingPeer.slot) }
            if wasPassedOn { #expect(try await self.takeResidual(of: outgoing) == ["first"]) }
            _ = try await laggingPeer.publish("t", "second")
            try await outgoing.run { $0.takeBack() }
            let (again, _) = try await broker.connected(.test("s", isPersistent: true))
            for payload in ["first", "second"] { try await again.expectMessage("t", payload) }
        }
    }

    @Test("a lagging peer's backlog that arrives during a migration is delivered before that peer's newer messages")
    func earlyResidual() async throws {
        try await TestBroker.run { broker in
            let laggingPeer = try await broker.attachPeer("c")
            let claims = Claims()
            broker.broker.setSessionClaims(claims)
            let client = try await broker.client()
            try await client.send(.connect(.test("s", isPersistent: true)))
            let claim = try await claims.next()
            let session = try await self.receive(["t": 2], "s", at: broker)
            try await session.eventLoop.submit { session.value.onMarker(from: laggingPeer.slot) }.get()
            _ = try await laggingPeer.publish("t", "5")
            try await session.eventLoop.submit {
                #expect(session.value.add(self.image(["1"])) && session.value.complete())
            }.get()
            _ = try await laggingPeer.publish("t", "6")
            try await session.eventLoop.submit {
                #expect(
                    session.value.addResidual(self.residual(["2", "3"]))
                        && session.value.addResidual(self.residual(["4"]))
                )
                #expect(!session.value.addResidual(ByteBuffer(integer: UInt32(1))))
                broker.broker.finish(claim, arrived: [session.value], refusal: nil) {}
            }.get()
            guard case .connAck = try await client.next() else { throw TestClient.Failure.closed }
            for number in 1...6 { try await client.expectMessage("t", "\(number)") }
            try await client.expectNothing()
        }
    }

    /// Completes the migration of a session to this broker, with migration number 7, and connects the session's client.
    /// The source may still receive messages for the session from the lagging peer `c`.
    private func arrived(
        at broker: TestBroker,
        _ claims: Claims
    ) async throws -> (client: TestClient, laggingPeer: TestPeer) {
        let laggingPeer = try await broker.attachPeer("c")
        broker.broker.setSessionClaims(claims)
        let client = try await broker.client()
        try await client.send(.connect(.test("s", isPersistent: true)))
        let claim = try await claims.next()
        #expect(claim.isNew)
        let session = try await self.receive(["t": 2], "s", at: broker)
        let image = self.image([])
        try await broker.broker.linkLoop.submit {
            #expect(session.value.add(image) && session.value.complete())
            broker.broker.exclude(["c"], of: claim, migration: 7, until: session.value)
            broker.broker.finish(claim, arrived: [session.value], refusal: nil) {}
        }.get()
        guard case .connAck(let response) = try await client.next() else { throw TestClient.Failure.closed }
        #expect(response.sessionPresent)
        return (client, laggingPeer)
    }

    @Test("a migrated session accepts messages from a lagging peer only after the source forwards that peer's backlog")
    func leavesOut() async throws {
        try await TestBroker.run { broker in
            let claims = Claims()
            var (client, laggingPeer) = try await self.arrived(at: broker, claims)
            let other = try await broker.attachPeer("b")
            for round in 0..<6 {
                _ = try await laggingPeer.publish("t", "the old owner's \(round)")
                _ = try await other.publish("t", "\(round)")
                try await client.expectMessage("t", "\(round)")
                // The broker must read the PUBACK before the takeover.
                try await client.expectNothing()
                // New connections are assigned to the shards in round-robin order.
                client = try await broker.client()
                try await client.send(.connect(.test("s", isPersistent: true)))
                let claim = try await claims.next()
                #expect(!claim.isNew)
                try await self.respond(claim, at: broker)
                guard case .connAck = try await client.next() else { throw TestClient.Failure.closed }
            }
            let residual = self.residual(["rest 1", "rest 2"])
            let isDone = Flag()
            try await broker.broker.linkLoop.submit {
                #expect(broker.broker.addResidual(residual, migration: 7, clientID: "s"))
                broker.broker.acceptFrom("c", migration: 7)
                broker.broker.afterAdded {
                    broker.broker.forgetMigration(7)
                    isDone.set()
                }
            }.get()
            #expect(try await eventually { isDone.isSet })
            _ = try await laggingPeer.publish("t", "after")
            for payload in ["rest 1", "rest 2", "after"] { try await client.expectMessage("t", payload) }
            #expect(broker.broker.shared.laggingPeers.isEmpty)
        }
    }

    @Test("if a session has migrated a second time, a lagging peer's backlog for it is passed on to its newest node")
    func residualFollows() async throws {
        try await TestBroker.run { broker in
            _ = try await self.arrived(at: broker, Claims())
            let outgoing = try #require(try await self.fence("s", at: broker))
            _ = try await outgoing.capture()
            let residual = self.residual(["earlier"])
            let image = outgoing.session.eventLoop.makePromise(of: ByteBuffer.self)
            try await outgoing.run { outgoing in
                outgoing.leave(keepsRoutes: true)
                #expect(broker.broker.addResidual(residual, migration: 7, clientID: "s"))
                outgoing.takeResidual { image.succeed($0) }
            }
            #expect(SessionImage.decodeMessages(try await image.futureResult.get())?.waitingCount == 1)
        }
    }

    @Test("a clean start after a migration discards a lagging peer's backlog, but accepts that peer's new messages")
    func startsOver() async throws {
        try await TestBroker.run { broker in
            let claims = Claims()
            let (_, laggingPeer) = try await self.arrived(at: broker, claims)
            let client = try await broker.client()
            var connect = Connect.test("s", isPersistent: true)
            connect.cleanStart = true
            try await client.send(.connect(connect))
            try await self.respond(try await claims.next(), at: broker)
            guard case .connAck(let response) = try await client.next() else { throw TestClient.Failure.closed }
            #expect(!response.sessionPresent)
            try await client.subscribe("t")
            let residual = self.residual(["of the old one"])
            try await broker.broker.linkLoop.submit {
                #expect(broker.broker.addResidual(residual, migration: 7, clientID: "s"))
            }.get()
            _ = try await laggingPeer.publish("t", "of the new one")
            try await client.expectMessage("t", "of the new one")
            try await client.expectNothing()
        }
    }

    @Test("a lagging peer's backlog for a migrated session is refused if it is malformed")
    func malformedResidual() async throws {
        try await TestBroker.run { broker in
            for bytes in [ByteBuffer(), ByteBuffer(integer: UInt32(1)), ByteBuffer(bytes: [0, 0, 0, 0, 0])] {
                #expect(!broker.broker.addResidual(bytes, migration: 7, clientID: "s"))
            }
        }
    }
}
