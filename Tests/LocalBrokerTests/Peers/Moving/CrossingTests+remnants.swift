import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

extension CrossingTests {
    @Test("a stored mark says whether it is that of a remnant", arguments: [false, true])
    func remnantMark(isRemnant: Bool) {
        let client = ClientID(text: "s")
        let mark = ProvisionalSession(original: SessionHome(node: 1, number: 2), isRemnant: isRemnant)
        let read = ProvisionalSession(settingValue: mark.setting(ofSession: 3, client: client).value, client: client)
        #expect(read?.isRemnant == isRemnant)
    }

    @Test("the unconfirmed messages of a remnant survive a restart", arguments: [false, true])
    func remnantAfterRestart(hasReturned: Bool) async throws {
        let storage = MemoryStorage()
        let configuration = BrokerConfiguration.test { $0.storage = .custom(storage) }
        try await TestBroker.run(configuration) { broker async throws in
            broker.broker.setStorageCopies(TestCopies(), epoch: 1)
            let straggler = try await broker.attachPeer("c")
            let client = try await broker.connect("s", keeps: true)
            try await client.subscribe("t")
            let departure = try #require(try await self.fence("s", at: broker))
            _ = try await departure.capture()
            let loop = departure.session.eventLoop
            let remnant = try await loop.submit {
                NIOLoopBound(departure.session.value.makeRemnant(), eventLoop: loop)
            }.get()
            for chunk in 1...2 {
                _ = try await straggler.publish("t", "\(chunk)")
                let forwarded = loop.makePromise(of: ByteBuffer.self)
                try await departure.run { $0.takeRest(chunk: chunk) { forwarded.succeed($0) } }
                _ = try await forwarded.futureResult.get()
            }
            try await departure.run { $0.leave(keepsRoutes: true) }
            let outcome = try await straggler.publish("t", "3")
            #expect(!outcome.areStored)
            try await departure.run { _ in remnant.value.confirm(1) }
            if hasReturned { try await broker.connect("s", keeps: true).disconnect() }
        }
        try await TestBroker.run(configuration) { broker async throws in
            let (client, _) = try await broker.connected(.test("s", keeps: true))
            for payload in ["2", "3"] { try await client.expectMessage("t", payload) }
            try await client.expectNothing()
        }
        let sessions = try await storage.read(.sessions, after: nil, limit: 10)
        #expect(sessions.count == 1)
    }
}
