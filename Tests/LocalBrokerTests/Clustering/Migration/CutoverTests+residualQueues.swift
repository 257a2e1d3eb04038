import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

extension CutoverTests {
    @Test(
        "a provisional session's residual-queue flag is unchanged after it is stored and read back",
        arguments: [false, true]
    )
    func residualQueueMark(isResidualQueue: Bool) {
        let client = ClientID(text: "s")
        let mark = ProvisionalSession(original: SessionHome(node: 1, number: 2), isResidualQueue: isResidualQueue)
        let value = SessionMark.provisional(mark).setting(session: 3, client: client).value
        guard case .provisional(let read) = SessionMark(value: value, client: client) else {
            Issue.record("the mark is not read back")
            return
        }
        #expect(read.isResidualQueue == isResidualQueue)
    }

    @Test(
        "in a session merge, an ordinary provisional session takes precedence over a residual queue",
        arguments: [false, true]
    )
    func residualQueueYields(isPostponed: Bool) {
        let home = SessionHome(node: 1, number: 2)
        let mark = ProvisionalSession(original: home, expiryPostponedSeconds: 3_600, isResidualQueue: true)
        var buffer = ByteBuffer()
        mark.inheriting(SessionQueue()).encode(into: &buffer)
        var residualQueue = SessionState()
        residualQueue.provisional = ProvisionalSession.decode(&buffer)
        let delay: UInt32 = isPostponed ? 300 : 0
        var other = SessionState()
        other.provisional = ProvisionalSession(
            original: home,
            willPostponedSeconds: delay,
            expiryPostponedSeconds: delay
        )
        let decisions: [Bool] = [
            residualQueue.yields(to: other), other.yields(to: SessionState()),
            other.yields(to: residualQueue), other.yields(to: other),
        ]
        #expect(decisions == [true, true, false, false])
    }

    @Test(
        "messages in a residual queue that the destination has not confirmed survive a restart of the source",
        arguments: [false, true]
    )
    func residualQueueAfterRestart(hasReturned: Bool) async throws {
        let storage = MemoryStorage()
        let configuration = BrokerConfiguration.test { $0.storage = .custom(storage) }
        try await TestBroker.run(configuration) { broker async throws in
            broker.broker.setStorageReplication(TestReplication(), epoch: 1)
            let laggingPeer = try await broker.attachPeer("c")
            let client = try await broker.connect("s", isPersistent: true)
            try await client.subscribe("t")
            let outgoing = try #require(try await self.fence("s", at: broker))
            _ = try await outgoing.capture()
            let loop = outgoing.session.eventLoop
            let residualQueue = try await loop.submit {
                NIOLoopBound(outgoing.session.value.makeResidualQueue(), eventLoop: loop)
            }.get()
            for chunk in 1...2 {
                _ = try await laggingPeer.publish("t", "\(chunk)")
                let forwarded = loop.makePromise(of: ByteBuffer.self)
                try await outgoing.run { $0.takeResidual(chunk: chunk) { forwarded.succeed($0) } }
                _ = try await forwarded.futureResult.get()
            }
            try await outgoing.run { $0.leave(keepsRoutes: true) }
            let outcome = try await laggingPeer.publish("t", "3")
            #expect(!outcome.areStored)
            try await outgoing.run { _ in residualQueue.value.confirm(1) }
            if hasReturned { try await broker.connect("s", isPersistent: true).disconnect() }
        }
        try await TestBroker.run(configuration) { broker async throws in
            let held: [HeldSession] = try await broker.broker.heldSessions().get()
            let losesToAdopted: Bool = held.contains { $0.isProvisional && $0.epoch < ProvisionalSession.epoch }
            #expect(losesToAdopted != hasReturned)
            let (client, _) = try await broker.connected(.test("s", isPersistent: true))
            for payload in ["2", "3"] { try await client.expectMessage("t", payload) }
            try await client.expectNothing()
        }
        let sessions = try await storage.read(.sessions, after: nil, limit: 10)
        #expect(sessions.count == 1)
    }
}
