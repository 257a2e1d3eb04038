import NIOCore
import Testing

@testable import Cluster
@testable import DunlinControl
@testable import LocalBroker

struct AlertTests {
    private static func condition(_ name: String = "n1", change: (inout NodeCondition) -> Void) -> NodeCondition {
        let node = NodeSection(
            name: name,
            release: "1",
            uptimeSeconds: 1,
            bootEpoch: 1,
            listeners: [:],
            acceptsClients: true
        )
        var condition = NodeCondition(
            status: StatusRequest.Response(node: node, broker: BrokerSection(BrokerStatus())),
            time: 1000
        )
        change(&condition)
        return condition
    }

    private static func kinds(_ change: (inout NodeCondition) -> Void) -> [String] {
        Self.condition(change: change).alerts.map { "\($0.kind) \($0.severity)" }
    }

    private static func link(from: String = "n1", to: String = "n2", change: (inout LinkStatistics) -> Void) -> [Alert]
    {
        var link = LinkStatistics()
        link.peer = to
        link.state = .connected
        link.isInSync = true
        link.age = .seconds(5)
        change(&link)
        var status = ClusterStatus()
        status.links = [link]
        return Self.condition(from) { $0.status.links = LinksSection(status, members: []) }.alerts
    }

    private static func at(_ seconds: Int64) -> NIODeadline { .uptimeNanoseconds(0) + .seconds(seconds) }

    @Test(
        "a node warns when sessions or retained messages reach 80% of a limit, and the alert is critical at the limit"
    )
    func storedData() {
        for (used, severities) in [(799, []), (800, ["warning"]), (1000, ["critical"]), (3000, ["critical"])] {
            let usage = LimitUsage(used: used, limit: 1000)
            #expect(Self.kinds { $0.storedData.sessions = usage } == severities.map { "session_limit \($0)" })
            #expect(Self.kinds { $0.storedData.retainedCount = usage } == severities.map { "retained_limit \($0)" })
            #expect(Self.kinds { $0.storedData.retainedBytes = usage } == severities.map { "retained_limit \($0)" })
        }
    }

    @Test("a node on which a limit of 0 turns retained messages off raises no alert about them")
    func retainedMessagesOff() {
        #expect(Self.kinds { $0.storedData.retainedCount = LimitUsage(used: 0, limit: 0) } == [])
        #expect(Self.kinds { $0.storedData.retainedBytes = LimitUsage(used: 0, limit: 0) } == [])
    }

    @Test("a node raises a warning or critical alert if it lacks resources, refuses clients or is rejected by peers")
    func resources() {
        #expect(Self.kinds { _ in } == [])
        #expect(Self.kinds { $0.isMemoryShort = true } == ["memory_pressure warning"])
        #expect(Self.kinds { $0.shortage = .memory } == ["memory_pressure critical"])
        #expect(Self.kinds { $0.shortage = .connections } == ["connection_limit critical"])
        #expect(Self.kinds { $0.lowDiskBytes = 0 } == ["disk_pressure warning"])
        #expect(Self.kinds { $0.status.node.acceptsClients = false } == ["not_accepting warning"])
        #expect(Self.kinds { $0.status.node.isRejected = true } == ["member_rejected critical"])
    }

    @Test("a certificate raises a warning 14 days before it expires and a critical alert once expired")
    func certificates() {
        #expect(Self.kinds { $0.linkCertificateExpiry = 1_210_600 } == [])
        #expect(Self.kinds { $0.linkCertificateExpiry = 1_210_599 } == ["certificate_expiring warning"])
        #expect(Self.kinds { $0.status.node.certificateExpiry = ["tls": 1000] } == ["certificate_expiring critical"])
    }

    @Test("a cluster link that is down, behind or congested raises an alert, unless the link is under five seconds old")
    func links() {
        #expect(Self.link { _ in } == [])
        #expect(Self.link { $0.state = .connecting(reason: nil) }.map(\.kind) == ["link_down"])
        #expect(Self.link { $0.isInSync = false }.map(\.kind) == ["link_behind"])
        #expect(Self.link { $0.isCongested = true }.map(\.kind) == ["link_congested"])
        #expect(Self.link { $0.wallLead = 60_000 } == [])
        let new = Self.link {
            $0.state = .connecting(reason: nil)
            $0.age = .seconds(4)
        }
        #expect(new == [])
    }

    @Test("a problem reported by several nodes appears once in the merged alerts")
    func eachProblemAppearsOnce() {
        var reported: [Alert] = [.dead("n3"), .dead("n3"), .unresponsive("n2")]
        reported += Self.link(from: "n2", to: "n1") { $0.wallLead = -70_000 }
        reported += Self.link { $0.wallLead = 70_000 }
        reported += Self.link(to: "n3") { $0.state = .connecting(reason: nil) }
        let bridge = BridgesRequest.Item(name: "up", node: "n2", state: .connecting)
        reported.append(.bridgeDown(bridge))
        let response = AlertsRequest.Response(
            merging: reported,
            dead: ["n3"],
            missing: [
                .init(name: "n3", reason: .unlinked), .init(name: "n4", reason: .unresponsive),
            ],
            bridges: [bridge]
        )
        #expect(response.items.map(\.kind) == ["member_dead", "member_unresponsive", "bridge_down", "clock_skew"])
        #expect(response.items.map(\.node) == ["n3", "n4", "n2", "n1"])
    }

    @Test("a certificate with a longer lifetime raises its expiry alert earlier")
    func longLivedCertificatesGetMoreNotice() {
        let day = 86_400
        for (lifetime, notice) in [(30, 14), (90, 15), (360, 60), (3_650, 90)] {
            let use = CertificateUse(.bridge("hq"), .ca, validity: 0...lifetime * day)
            #expect(use.alert(on: "n1", at: (lifetime - notice) * day) == nil)
            #expect(use.alert(on: "n1", at: (lifetime - notice) * day + 1)?.subject == "bridge hq CA")
        }
    }

    @Test("alerts for dropped messages are limited in number and remain until they are dismissed")
    func lossesAreBoundedAndLastUntilDismissed() {
        var losses = LossRecords()
        for client in 0..<100 { losses.add(.init(clientID: "c\(client)", reason: .queueFull, count: 1), at: "first") }
        losses.add(.init(clientID: "c3", reason: .tooLarge, count: 2), at: "later")
        losses.add(.init(clientID: "$bridge/hq/dead-letters", reason: .queueFull, count: 1), at: "later")
        let alerts = losses.alerts(of: "n1")
        #expect(alerts.count == 22)
        #expect(alerts[3].message.contains("3 messages") && alerts[3].since == "first")
        #expect(alerts[20].subject == "" && alerts[20].message.contains("80 messages"))
        losses.remove(alerts.filter(DismissRequest(kind: "messages_dropped", subject: nil).matches))
        #expect(losses.alerts(of: "n1").map(\.identity) == ["bridge_dropped n1 hq"])
    }

    @Test("an alert is raised if the adoption of a failed node's sessions keeps restarting without making progress")
    func anAdoptionThatKeepsRestartingIsStalled() {
        var watch = AdoptionWatch()
        let steps: [(seconds: Int64, sessions: Int, bytes: Int)] = [
            (0, 5, 0), (70, 5, 900), (129, 5, 100), (130, 5, 900), (140, 4, 0),
        ]
        let stalled = steps.map {
            watch.stalled(
                among: [AdoptionStatus(primary: "n2", sessionsLeft: $0.sessions, receivedBytes: $0.bytes)],
                now: Self.at($0.seconds)
            )
        }
        #expect(stalled.map(\.count) == [0, 0, 0, 1, 0])
        #expect(Self.kinds { $0.stalledAdoptions = stalled[3] } == ["adoption_stalled critical"])
    }
}
