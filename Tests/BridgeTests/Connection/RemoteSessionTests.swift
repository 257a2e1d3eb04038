import DunlinBridgeCore
import DunlinClient
import Protocol
import Testing

struct RemoteSessionTests {
    private var session = RemoteSession(BridgeConfiguration(name: "hq", to: ["mqtt://a"], clientID: "g"))

    private mutating func accept(
        _ version: ProtocolVersion = .v5,
        clean: Bool = false,
        present: Bool,
        _ expected: RemoteSession.Action
    ) {
        let connect = Connect(version: version, cleanStart: clean, clientIdentifier: "g")
        let action = self.session.onAccepted(connect, ConnAck(sessionPresent: present, reason: .success), by: "a")
        #expect(action == expected)
    }

    @Test("a bridge that lost its remote session must still resubscribe even if a later CONNACK says Session Present")
    mutating func aLostSessionIsRememberedAcrossConnections() {
        self.accept(present: true, .resume)
        self.session.onSubscribed()
        self.accept(present: true, .resume)
        #expect(!self.session.needsSubscriptions)
        self.accept(present: false, .clearReceipts)
        self.accept(present: true, .resume)
        #expect(self.session.needsSubscriptions)
        let doubts = [self.session.takeDoubt(), self.session.takeDoubt()]
        #expect(doubts == [.lostSession, .none])
    }

    @Test("a bridge renews its remote subscriptions after a connection attempt that got no CONNACK")
    mutating func aLostConnAckRenewsTheSubscriptions() {
        self.accept(present: true, .resume)
        self.session.onSubscribed()
        self.session.onConnAckMissing()
        self.accept(present: true, .resume)
        #expect(self.session.needsSubscriptions)
    }

    @Test(
        "with MQTT 3.1, a bridge forgets unfinished incoming QoS 2 exchanges only after discarding the remote session"
    )
    mutating func mqtt31KeepsItsReceiptsUnlessTheSessionWasDiscarded() {
        self.accept(.v31, present: false, .resume)
        self.accept(.v31, clean: true, present: false, .reconnect)
        #expect(self.session.isDiscarded)
        self.accept(.v31, present: false, .clearReceipts)
        #expect(!self.session.isDiscarded)
    }
}
