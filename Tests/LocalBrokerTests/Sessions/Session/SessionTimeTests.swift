import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// Checks in virtual time that no timer fires early, or more than 250 ms late.
@Suite("Timers of wills, sessions and connections")
struct SessionTimeTests {
    /// The offsets within a second at which each test starts, in milliseconds.
    private static let offsets = stride(from: Int64(0), to: 1000, by: 90)

    /// Expects `isDone` to be false 1 ms before `time` has passed, and true 250 ms after.
    private func expect(
        _ broker: VirtualBroker,
        after time: TimeAmount,
        _ comment: Comment,
        sourceLocation: SourceLocation = #_sourceLocation,
        _ isDone: () -> Bool
    ) {
        broker.pass(time - .milliseconds(1))
        #expect(!isDone(), comment, sourceLocation: sourceLocation)
        broker.pass(.milliseconds(251))
        #expect(isDone(), comment, sourceLocation: sourceLocation)
    }

    private func watcher(_ broker: VirtualBroker) throws -> FuzzClient {
        let wanted = Subscribe(packetID: 1, subscriptions: [.init(filter: "will", maximumQoS: .atMostOnce)])
        return try broker.connect("watcher", .subscribe(wanted))
    }

    private func makeWill(delay: UInt32) -> Will {
        var will = Will(topic: "will", payload: [1])
        will.properties.willDelayInterval = delay
        return will
    }

    private static func hasMessage(_ client: FuzzClient) -> Bool {
        client.receive()
        return client.tally.messagesReceived == 1
    }

    // MARK: Wills and sessions

    @Test(
        "a delayed will is published on time, regardless of the moment at which the connection was lost",
        arguments: [1, 3, 70] as [UInt32]
    )
    func will(delay: UInt32) throws {
        for offset in Self.offsets {
            let broker = try VirtualBroker(.test(), shardCount: 1)
            let watcher = try self.watcher(broker)
            broker.pass(.milliseconds(offset))
            try broker.connect("client", will: self.makeWill(delay: delay), expiry: 600).breakOff()
            self.expect(broker, after: .seconds(Int64(delay)), "lost at \(offset) ms") { Self.hasMessage(watcher) }
            #expect(broker.shared.directory.count == 2)
        }
    }

    @Test(
        "a session expires on time, regardless of the moment at which its connection was lost",
        arguments: [1, 3, 200] as [UInt32]
    )
    func session(expiry: UInt32) throws {
        for offset in Self.offsets {
            let broker = try VirtualBroker(.test(), shardCount: 1)
            broker.pass(.milliseconds(offset))
            try broker.connect("client", expiry: expiry).breakOff()
            self.expect(broker, after: .seconds(Int64(expiry)), "lost at \(offset) ms") {
                broker.shared.directory.count == 0
            }
        }
    }

    @Test("a restored session and its will keep their deadlines across a restart")
    func stored() throws {
        for offset in Self.offsets {
            let broker = try VirtualBroker(.test(), shardCount: 1)
            let watcher = try self.watcher(broker)
            broker.pass(.milliseconds(offset))
            let now = broker.wallMilliseconds
            let stored = Stored.Session(
                number: 0,
                clientID: "client",
                userName: nil,
                expirySeconds: 10,
                disconnectedAt: now - 7_700
            )
            var loaded = LoadedSession(stored, nowMilliseconds: now, wallLead: 0)
            loaded.will = (try StoredWill(self.makeWill(delay: 9)), dueAt: now + 1_300)
            let claim = broker.shared.directory.claim(loaded.clientID, shard: 0, userName: nil)
            let location = try #require(claim?.location)
            broker.shards[0].beginTick()
            #expect(broker.shards[0].adopt(loaded, location: location).isEmpty)
            broker.shards[0].scheduleTimer(of: try #require(broker.shards[0].sessions[loaded.clientID]))
            self.expect(broker, after: .milliseconds(1_300), "started at \(offset) ms") { Self.hasMessage(watcher) }
            self.expect(broker, after: .milliseconds(2_300 - 1_300 - 250), "started at \(offset) ms") {
                broker.shared.directory.count == 1
            }
        }
    }

    @Test("a migrated session and its will keep the deadlines that they had on the source")
    func migrated() throws {
        for offset in Self.offsets {
            let broker = try VirtualBroker(.test(), shardCount: 1)
            let watcher = try self.watcher(broker)
            broker.pass(.milliseconds(offset))
            let shard = broker.shards[0]
            let client = ClientID(text: "client")
            let location = try #require(broker.shared.directory.claim(client, shard: 0, userName: nil)?.location)
            shard.beginTick()
            let session = shard.makeSession(client, location: location, SessionLifecycle(.present))
            session.state.expirySeconds = 10
            session.state.occasional.offlineDeadlines = OfflineDeadlines(
                endsAt: shard.nowMilliseconds + 2_300,
                will: try StoredWill(self.makeWill(delay: 9)),
                willDueAt: shard.nowMilliseconds + 1_300
            )
            shard.migration.keepOffline(session)
            broker.pass(.milliseconds(500))
            shard.beginTick()
            // These are the deadlines that a further migration would transfer.
            let deadlines = shard.migration.offlineDeadlines(of: session)
            let endsAt = try #require(deadlines.endsAt)
            #expect((1_800...1_801).contains(endsAt - shard.nowMilliseconds))
            #expect((800...801).contains(deadlines.willDueAt - shard.nowMilliseconds))
            self.expect(broker, after: .milliseconds(800), "came at \(offset) ms") { Self.hasMessage(watcher) }
            self.expect(broker, after: .milliseconds(750), "came at \(offset) ms") {
                broker.shared.directory.count == 1
            }
        }
    }

    @Test("new subscribers receive a retained message only until it expires")
    func retained() throws {
        for offset in Self.offsets {
            let broker = try VirtualBroker(.test(), shardCount: 1)
            broker.pass(.milliseconds(offset))
            var properties = Properties()
            properties.messageExpiryInterval = 1
            _ = try broker.connect("publisher", .message("will", "x", retain: true, properties: properties))
            broker.pass(.milliseconds(999))
            #expect(Self.hasMessage(try self.watcher(broker)), "published at \(offset) ms")
            broker.pass(.milliseconds(1))
            #expect(!Self.hasMessage(try self.watcher(broker)), "published at \(offset) ms")
        }
    }

    // MARK: Connections

    @Test("a connection that sends no CONNECT is closed when the connect timeout expires, and no earlier")
    func connect() throws {
        for offset in Self.offsets {
            let broker = try VirtualBroker(.test { $0.connectTimeout = .seconds(1) }, shardCount: 1)
            broker.pass(.milliseconds(offset))
            let client = try broker.open("silent")
            self.expect(broker, after: .seconds(1), "came at \(offset) ms") { !client.isOpen }
        }
    }

    @Test(
        "a silent client is disconnected 1.5 keep-alive intervals after its last packet, and no earlier",
        arguments: [1, 3, 60] as [UInt16]
    )
    func silence(keepAlive: UInt16) throws {
        for offset in Self.offsets {
            let broker = try VirtualBroker(.test(), shardCount: 1)
            let client = try broker.connect("client", keepAlive: keepAlive)
            broker.pass(.milliseconds(offset))
            try client.send([.pingReq])
            self.expect(broker, after: .milliseconds(1500 * Int64(keepAlive)), "heard at \(offset) ms") {
                !client.isOpen
            }
        }
    }

    @Test("a client does not time out if its packet has arrived but the broker reads it late")
    func heldUp() throws {
        let broker = try VirtualBroker(.test(), shardCount: 1)
        let client = try broker.connect("client", keepAlive: 2)
        // The keep-alive limit is reached, and the timer fires before the socket is read.
        broker.pass(.milliseconds(3000))
        #expect(client.isOpen)
        try client.send([.pingReq])
        self.expect(broker, after: .milliseconds(3000), "heard late") { !client.isOpen }
    }

    @Test("a client is disconnected when its credentials expire, even if the wall clock is stepped meanwhile")
    func credentials() throws {
        for offset in Self.offsets {
            let broker = try VirtualBroker(.test { $0.access.authenticator = Undecided() }, shardCount: 1)
            broker.pass(.milliseconds(offset))
            let client = try broker.connect("client")
            let expiresAt = broker.wallMilliseconds / 1000 + 3
            let left = TimeAmount.milliseconds(Int64(expiresAt * 1000 - broker.wallMilliseconds))
            broker.shards[0].beginTick()
            client.connection.login?.onLoginResult(
                .accepted(AcceptedClient(userName: "a", expiresAt: expiresAt), .none)
            )
            broker.setWallClock(ahead: .hours(24))
            self.expect(broker, after: left, "came at \(offset) ms") { !client.isOpen }
            client.receive()
            #expect(client.isAccepted)
        }
    }

    /// Never returns, so that the test can supply the result.
    private struct Undecided: Authenticator {
        func authenticate(_ request: AuthenticationRequest) async -> AuthenticationDecision {
            await withUnsafeContinuation { (_: UnsafeContinuation<Void, Never>) in }
            return .pass
        }
    }
}
