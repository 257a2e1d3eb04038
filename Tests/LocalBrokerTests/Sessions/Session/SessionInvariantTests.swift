import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("The invariants of a session")
struct SessionInvariantTests {
    private func arriving() -> Session {
        let location = SessionShardMap.Location(shard: 0, token: 1)
        let session = Session(clientID: ClientID(text: "c"), slot: 0, location: location, SessionLifecycle(.arriving))
        session.state.expirySeconds = .max
        return session
    }

    @Test("a session must store the state from another node before it settles", arguments: [true, false])
    func arrival(stores: Bool) {
        let session = self.arriving()
        session.state.storedNumber = 1
        session.lifecycle.onStateReceived()
        if stores { _ = session.lifecycle.onStoring() }
        session.lifecycle.settle()
        #expect(session.violatedInvariant == (stores ? nil : "a stored session lacks its migrated state"))
    }

    @Test("a session that goes offline must start its expiry", arguments: [true, false])
    func expiry(startsTimer: Bool) {
        let session = self.arriving()
        session.state.expirySeconds = 60
        session.lifecycle.settle()
        if startsTimer { session.timers.end(at: .uptimeNanoseconds(1)) }
        #expect(session.violatedInvariant == (startsTimer ? nil : "an offline session has no time to expire"))
    }

    @Test("a session must lose its connection before it departs")
    func departure() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("c")
            let violations = try await broker.connection(of: "c") { connection -> [String?] in
                connection.session?.lifecycle.depart()
                let departing = connection.session?.violatedInvariant
                connection.session?.lifecycle.takeBack()
                return [departing, connection.session?.violatedInvariant]
            }
            #expect(violations == ["only a present session is connected", nil])
            try await client.abort()
        }
    }
}
