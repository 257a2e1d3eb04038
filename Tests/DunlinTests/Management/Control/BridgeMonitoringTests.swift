import Cluster
import Foundation
import NIOCore
import Testing

@testable import DunlinConsole
@testable import DunlinControl

@Suite("Bridge monitoring")
struct BridgeMonitoringTests {
    private typealias Item = BridgesRequest.Item

    private func item(_ node: String, _ state: Item.State, queued: Int = 0, settings: String = "same") -> Item {
        Item(
            name: "hq",
            node: node,
            state: state,
            queuedMessages: queued,
            fingerprint: state == .orphaned ? nil : settings,
            holdsSession: queued > 0
        )
    }

    private func survey(_ own: Item, _ others: Item..., peers: [PeerResponse] = []) throws -> BridgeSurvey {
        let responses = try others.map { item in
            let line = try ControlMessage.encode(ControlMessage.Response(body: BridgesRequest.Response(items: [item])))
            return PeerResponse(name: item.node, outcome: .response(ByteBuffer(bytes: line)))
        }
        return BridgeSurvey(node: own.node, items: [own], peers: (responses + peers).map { PeerResult($0) })
    }

    @Test(
        "the bridge list merges two nodes' reports of a bridge, showing the active node and the total queued messages"
    )
    func list() throws {
        let survey = try self.survey(self.item("a", .standby, queued: 2), self.item("b", .connected, queued: 3))
        #expect(survey.list.items == [Item(name: "hq", node: "b", state: .connected, queuedMessages: 5)])
        #expect(survey.differences.isEmpty)
    }

    @Test("a bridge that no node runs is listed as connecting on the node that has its session")
    func withoutRunner() throws {
        let survey = try self.survey(self.item("a", .standby), self.item("b", .standby, queued: 1))
        let item = try #require(survey.list.items.first)
        #expect(item.node == "b" && item.state == .connecting && item.error != nil)
    }

    @Test("the session of a removed bridge does not fail 'node check', and the bridge list explains how to delete it")
    func orphan() throws {
        let survey = try self.survey(self.item("a", .orphaned), peers: [])
        #expect(survey.differences.isEmpty)
        #expect(survey.list.text.contains("session delete '$bridge/hq'"))
    }

    @Test(
        "'node check' reports a bridge that is missing on some nodes or whose settings differ between nodes"
    )
    func differences() async throws {
        var router = ControlRouter(release: "9.9.9")
        router.add(BridgesRequest.self) { _ in BridgesRequest.Response(items: []) }
        let none = await router.respond(BridgesRequest().encodedLine())
        let survey = try self.survey(
            self.item("a", .standby, settings: "other"),
            self.item("b", .connecting),
            self.item("c", .orphaned),
            peers: [PeerResponse(name: "d", outcome: .response(ByteBuffer(bytes: none)))]
        )
        let expected = [
            "bridge hq has different settings on a and b", "bridge hq is configured on b but not on c",
            "bridge hq is configured on b but not on d",
        ]
        #expect(survey.differences.map(\.message) == expected)
        let tally = CheckRequest.Tally(good: 4, all: 4)
        var response = CheckRequest.Response(
            node: "a",
            isEqual: true,
            members: tally,
            links: tally,
            tables: tally,
            retained: tally,
            retainedMessages: 0,
            differences: [],
            differencesCount: 0
        )
        response.add([])
        #expect(response.isEqual)
        response.add(survey.differences)
        #expect(!response.isEqual && response.differencesCount == 3 && response.text.contains("SIGHUP"))
    }

    @Test("the bridge list names the nodes that did not respond, and does not compare their settings")
    func missingNodes() throws {
        let peers = [
            PeerResponse(name: "b", outcome: .unresponsive), PeerResponse(name: "c", outcome: .unlinked),
            PeerResponse(name: "d", outcome: .response(ByteBuffer(string: "{"))),
        ]
        let survey = try self.survey(self.item("a", .connected), peers: peers)
        #expect(survey.list.nodes.map(\.reason) == [.unresponsive, .unlinked, .failed])
        #expect(survey.list.text.contains("b did not respond") && survey.differences.isEmpty)
    }

    @Test("the bridge status escapes terminal control characters in text from the remote broker")
    func escaping() throws {
        let item = Item(name: "hq", node: "a", state: .connecting, address: "x\u{1b}[2J", error: "no\n\u{9b}1m")
        for text in [try self.survey(item).list.text, BridgeText.section([item])] {
            #expect(text.contains(#"x\u{1b}[2J"#) && text.contains(#"hq: no\u{a}\u{9b}1m"#))
        }
    }

    @Test("a bridge's connection gauge is 1 when connected, 0 during an outage, and absent on an idle standby node")
    func gauge() {
        let items = [
            self.item("a", .connected), self.item("a", .connecting), self.item("a", .standby, queued: 1),
            self.item("a", .standby), self.item("a", .orphaned, queued: 1),
        ]
        let values = items.map { BridgeMetrics(items: [$0]).all[0].series.first?.value }
        #expect(values == ["1", "0", "0", nil, nil])
    }

    @Test("bridge message counters are labelled by bridge and result, and are absent without bridges")
    func counters() {
        let item = Item(name: "hq", node: "a", state: .connected, sent: 1, received: 2, rejected: 3, dropped: 4)
        let text = BridgeMetrics(items: [item]).all.map(\.text).joined()
        for (result, count) in zip(["sent", "received", "rejected", "dropped"], 1...) {
            #expect(text.contains("dunlin_bridge_messages_total{bridge=\"hq\",result=\"\(result)\"} \(count)\n"))
        }
        #expect(BridgeMetrics(items: []).all.map(\.text).joined().isEmpty)
    }
}
