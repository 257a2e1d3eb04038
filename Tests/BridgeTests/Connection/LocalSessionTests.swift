import DunlinBridgeCore
import Protocol
import Testing

struct LocalSessionTests {
    /// Models the local broker's subscription table, which persists across connections.
    private final class Table {
        var configuration = BridgeConfiguration(name: "hq", to: ["mqtt://a"], clientID: "g", outgoing: ["a/#"])
        var held: [String: Subscription] = [:]
        var requests = 0

        func open() throws -> LocalSession {
            let subscriptions = self.held.values.map { (filter: $0.filter, qos: $0.maximumQoS) }
            var session = LocalSession(try BridgePlan(self.configuration), subscriptions: subscriptions)
            self.serve(&session)
            return session
        }

        func serve(_ session: inout LocalSession) {
            for packet in session.takeOutput() {
                #expect(!session.isSettled)
                self.requests += 1
                if case .subscribe(let request) = packet {
                    for subscription in request.subscriptions { self.held[subscription.filter] = subscription }
                    let reasons = request.subscriptions.map { ReasonCode(granted: $0.maximumQoS) }
                    _ = session.onPacket(.subAck(SubAck(packetID: request.packetID, reasons: reasons)))
                } else if case .unsubscribe(let request) = packet {
                    for filter in request.filters { self.held[filter] = nil }
                    _ = session.onPacket(.unsubAck(UnsubAck(packetID: request.packetID, reasons: [])))
                }
            }
            #expect(session.isSettled)
        }

        /// Simulates a connection, and returns the filters whose retained messages are resent.
        @discardableResult
        func connect(lost: Bool, isNewRunner: Bool = false) throws -> [String] {
            var session = try self.open()
            let resent = session.offerRetained(doubt: lost ? .lostSession : isNewRunner ? .newRunner : .none)
            self.serve(&session)
            return resent.changed + resent.doubtful
        }
    }

    private let table = Table()

    @Test(
        "a bridge that reconnects with unchanged rules keeps its local subscriptions and resends no retained messages"
    )
    func aReconnectionStoresNothing() throws {
        try self.table.connect(lost: true)
        self.table.requests = 0
        #expect(try self.table.connect(lost: false) == [])
        #expect(self.table.requests == 0)
    }

    @Test("after losing its remote session, a bridge resends retained messages unless a new rule has just sent them")
    func retainedMessagesAreSentOnceForANewRuleAndALostSession() throws {
        _ = try self.table.open()
        #expect(self.table.held["a/#"]?.retainHandling == .sendIfNew)
        #expect(try self.table.connect(lost: true) == [])
        self.table.configuration.outgoing.append("b/#")
        #expect(try self.table.connect(lost: true) == ["a/#"])
    }

    @Test("changing a bridge rule's destination resends the rule's retained messages once")
    func aNewDestinationResendsRetainedMessagesOnce() throws {
        try self.table.connect(lost: true)
        self.table.configuration.outgoing = [BridgeRule("a/#", as: "site/#")]
        #expect(try self.table.connect(lost: false) == ["a/#"])
        #expect(try self.table.connect(lost: false) == [])
    }

    @Test(
        "after a restart, a bridge resends the retained messages of rules that do not queue messages",
        arguments: 0..<3
    )
    func rulesThatDoNotQueueResendAfterARestart(kind: Int) throws {
        let original = self.table.configuration
        if kind == 0 { self.table.configuration.outgoing[0].qos = .atMostOnce }
        if kind == 1 { self.table.configuration.upgradesQoS = false }
        if kind == 2 { self.table.configuration.queueBytes = 0 }
        #expect(try self.table.connect(lost: true) == [])
        #expect(try self.table.connect(lost: false) == [])
        #expect(try self.table.connect(lost: false, isNewRunner: true) == ["a/#"])
        self.table.configuration = original
        #expect(try self.table.connect(lost: false) == ["a/#"])
        #expect(try self.table.connect(lost: false) == [])
    }

    @Test("a bridge remembers a removed incoming filter until the remote broker confirms the unsubscription")
    func aRemovedRemoteFilterIsRememberedUntilTheRemoteConfirms() throws {
        self.table.configuration.incoming = ["x/#", "y"]
        try self.table.connect(lost: true)
        self.table.configuration.incoming = ["y"]
        self.table.configuration.outgoing = []
        try self.table.connect(lost: false)
        var session = try self.table.open()
        #expect(session.removedFilters == ["x/#"])
        session.onUnsubscribed(["x/#"])
        self.table.serve(&session)
        #expect(Array(self.table.held.keys) == ["$bridge/in/y"])
    }

    @Test("a bridge with a QoS 2 rule sends nothing until it has recorded that its local and remote sessions match")
    func qos2WaitsUntilThePairingIsStored() throws {
        #expect(try self.table.open().maySend)
        self.table.configuration.outgoing[0].qos = .exactlyOnce
        var session = try self.table.open()
        self.table.requests = 0
        session.pair()
        session.pair()
        #expect(!session.maySend)
        self.table.serve(&session)
        #expect(session.maySend && self.table.requests == 1)
        #expect(try self.table.open().isPaired)
    }

    @Test("if the local broker refuses a bridge's subscription, the error names the filter")
    func aRefusalNamesTheFilter() throws {
        var session = LocalSession(try BridgePlan(self.table.configuration), subscriptions: [])
        let problem = session.onPacket(.subAck(SubAck(packetID: 1, reasons: [.quotaExceeded])))
        #expect(problem?.contains("a/#") == true)
    }
}
