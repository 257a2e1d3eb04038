import Cluster
import LocalBroker
import NIOCore
import Testing

@testable import DunlinControl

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
            status: StatusQuestion.Answer(node: node, broker: BrokerSection(BrokerStatus())),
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
        link.isInStep = true
        link.age = .seconds(5)
        change(&link)
        var status = ClusterStatus()
        status.links = [link]
        return Self.condition(from) { $0.status.links = LinksSection(status, members: []) }.alerts
    }

    private static func at(_ seconds: Int64) -> NIODeadline { .uptimeNanoseconds(0) + .seconds(seconds) }

    @Test func resources() {
        #expect(Self.kinds { _ in } == [])
        #expect(Self.kinds { $0.isMemoryShort = true } == ["memory_pressure warning"])
        #expect(Self.kinds { $0.shortage = .memory } == ["memory_pressure critical"])
        #expect(Self.kinds { $0.shortage = .connections } == ["connection_limit critical"])
        #expect(Self.kinds { $0.lowDiskBytes = 0 } == ["disk_pressure warning"])
        #expect(Self.kinds { $0.status.node.acceptsClients = false } == ["not_accepting warning"])
        #expect(Self.kinds { $0.status.node.isRejected = true } == ["member_rejected critical"])
    }

    @Test func certificates() {
        #expect(Self.kinds { $0.linkCertificateExpiry = 1_210_600 } == [])
        #expect(Self.kinds { $0.linkCertificateExpiry = 1_210_599 } == ["certificate_expiring warning"])
        #expect(Self.kinds { $0.status.node.certificateExpiry = ["tls": 1000] } == ["certificate_expiring critical"])
    }

    @Test func links() {
        #expect(Self.link { _ in } == [])
        #expect(Self.link { $0.state = .connecting(reason: nil) }.map(\.kind) == ["link_down"])
        #expect(Self.link { $0.isInStep = false }.map(\.kind) == ["link_behind"])
        #expect(Self.link { $0.isCongested = true }.map(\.kind) == ["link_congested"])
        #expect(Self.link { $0.wallLead = 60_000 } == [])
        let new = Self.link {
            $0.state = .connecting(reason: nil)
            $0.age = .seconds(4)
        }
        #expect(new == [])
    }

    @Test func eachProblemAppearsOnce() {
        var reported: [Alert] = [.dead("n3"), .dead("n3"), .unresponsive("n2")]
        reported += Self.link(from: "n2", to: "n1") { $0.wallLead = -70_000 }
        reported += Self.link { $0.wallLead = 70_000 }
        reported += Self.link(to: "n3") { $0.state = .connecting(reason: nil) }
        let bridge = BridgesQuestion.Item(name: "up", node: "n2", state: .connecting)
        reported.append(.bridgeDown(bridge))
        let answer = AlertsQuestion.Answer(
            merging: reported,
            dead: ["n3"],
            missing: [
                .init(name: "n3", answer: "unlinked"), .init(name: "n4", answer: "silent"),
                .init(name: "n5", answer: "old"),
            ],
            bridges: [bridge]
        )
        #expect(answer.items.map(\.kind) == ["member_dead", "member_unresponsive", "bridge_down", "clock_skew"])
        #expect(answer.items.map(\.node) == ["n3", "n4", "n2", "n1"])
    }

    @Test func lossesAreBoundedAndExpire() {
        var losses = RecentLosses()
        for client in 0..<100 { losses.add(queueFull: 1, tooLarge: 0, of: "c\(client)", now: Self.at(0)) }
        losses.add(queueFull: 0, tooLarge: 2, of: "c3", now: Self.at(10))
        let entries = losses.entries(now: Self.at(299))
        #expect(entries.count == 21)
        #expect(entries.last?.clientID == "")
        #expect(entries.last?.queueFull == 80)
        let alerts = Self.condition { $0.losses = losses.entries(now: Self.at(300)) }.alerts
        #expect(alerts.map(\.subject) == ["c3"])
        #expect(alerts.first?.message.contains("3 messages") == true)
        #expect(losses.entries(now: Self.at(310)).isEmpty)
    }

    @Test func anIncreaseExpires() {
        var increase = CounterIncrease(start: Self.at(0))
        increase.onRead(0, now: Self.at(100))
        increase.onRead(5, now: Self.at(110))
        increase.onRead(4, now: Self.at(110))
        increase.onRead(5, now: Self.at(409))
        #expect(increase.amount == 5)
        #expect(increase.seconds == 310)
        #expect(Self.kinds { $0.linkLosses = increase } == ["link_dropped critical"])
        increase.onRead(5, now: Self.at(410))
        #expect(Self.kinds { $0.linkLosses = increase } == [])
        increase.onRead(7, now: Self.at(420))
        #expect(increase.amount == 2)
    }
}
