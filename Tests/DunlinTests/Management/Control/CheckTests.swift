import Cluster
import Foundation
import Gossip
import Testing

@testable import DunlinClusterCore
@testable import DunlinControl

@Suite("node check")
struct CheckTests {
    private static let members = [
        Member(name: "n1", address: "127.0.0.1", port: 7946, tags: ["role": "dunlin"], isLocal: true),
        Member(name: "n2", address: "127.0.0.2", port: 7946, tags: ["role": "dunlin", "link": "7947"]),
    ]

    /// The result of checking two nodes. `change` modifies the second node's report.
    private static func response(
        members: [Member] = members,
        _ change: (inout CheckReport) -> Void = { _ in }
    ) -> CheckRequest.Response {
        var first = CheckReport(request: 1, retainedCount: 12)
        first.states = [TableState(sequence: 5, count: 2, digest: 0xAB)]
        first.peers = [CheckReport.Peer(name: "n2", epoch: 2)]
        var second = CheckReport(request: 1, retainedCount: 12)
        second.peers = [CheckReport.Peer(name: "n1", epoch: 1, table: first.states[0])]
        change(&second)
        var check = ClusterCheck()
        check.add([
            CheckResponse(name: "n1", epoch: 1, outcome: .report(first)),
            CheckResponse(name: "n2", epoch: 2, outcome: .report(second)),
        ])
        return CheckRequest.Response(node: "n1", check, members: members)
    }

    @Test("if node check finds no differences, it prints only the counts and a confirmation")
    func equal() throws {
        let response = Self.response()
        let text = """
            members   2 of 2 responded
            links     2 of 2 are open
            tables    2 of 2 subscription table replicas match
            retained  2 of 2 nodes have the same 12 messages

            No differences found.

            """
        #expect(response.text == text)
        #expect(response.isEqual && response.differences == [])
        #expect(try JSONDecoder().decode(CheckRequest.Response.self, from: JSONEncoder().encode(response)) == response)
    }

    @Test("node check prints each difference between nodes with the values that differ and advice on what to do")
    func different() throws {
        let response = Self.response { report in
            report.peers[0].table.digest = 0xCD
            report.peers[0].isOutgoingUp = false
            report.peers[0].reason = "no\u{1b}"
            report.retainedCount = 11
            report.retainedDigests[3] = 1
        }
        let text = """
            members   2 of 2 responded
            links     1 of 2 are open
            tables    1 of 2 subscription table replicas match
            retained  1 of 2 nodes have the same 12 messages

            the link from n2 to n1 is down: no\\u{1b}
              Check the logs of both nodes, and that the first node can reach the link port of the second.

            the replica of n1's subscription table on n2 has entries 2, version 5, digest 00000000000000cd; \
            expected entries 2, version 5, digest 00000000000000ab
              This is normally repaired within seconds. If not, restart the node that holds the replica and \
            report a bug.

            retained messages differ between n2 (11 messages) and n1 (12 messages) in 1 of 256 hash buckets
              Nodes exchange missing messages automatically. If this persists, check the "retained" limit in \
            "dunlin status" on both nodes.

            """
        #expect(response.text == text)
        #expect(!response.isEqual && response.differencesCount == 3)
        let table = try #require(response.differences.first { $0.kind == .table })
        #expect((table.node, table.other) == ("n2", "n1"))
        #expect(table.table?.digest == "00000000000000cd" && table.otherTable?.digest == "00000000000000ab")
    }

    @Test("node check warns if a node has no in-sync replica, so that its acknowledged messages exist nowhere else")
    func backup() {
        let response = Self.response {
            $0.lacksReplica = true
        }
        #expect(response.differences.map(\.kind) == [.backup] && !response.isEqual)
        #expect(
            response.text.contains(
                "\nn2 has no in-sync replica; messages it acknowledges are stored only on that node\n  "
            )
        )
    }

    @Test("node check reports how many replicas a node lacks, and how many messages it holds only in memory")
    func reducedSafety() {
        let response: CheckRequest.Response = Self.response { report in
            report.missingReplicas = 1
            report.unsafeBacklog = 300
        }
        #expect(response.differences.map(\.kind) == [.replicas, .backlog])
        #expect(response.text.contains("n2 has 1 in-sync replica fewer than configured"))
        #expect(response.text.contains("n2 holds 300 messages"))
    }

    @Test("node check reports a lagging copy of a peer's subscription table as behind, rather than as different")
    func behind() {
        let response = Self.response { $0.peers[0].table.sequence = 4 }
        #expect(response.differences.map(\.kind) == [.behind])
    }

    @Test("node check does not pass if a member has cluster links disabled and therefore cannot be checked")
    func withoutLinks() {
        let other = Member(name: "n5", address: "127.0.0.5", port: 7946, tags: ["role": "dunlin"])
        let agent = Member(name: "serf", address: "127.0.0.6", port: 7946, tags: ["role": "watcher"])
        let response = Self.response(members: Self.members + [other, agent])
        #expect(!response.isEqual)
        #expect(response.members == CheckRequest.Tally(good: 2, all: 3))
        #expect(response.differences.map(\.message).joined().contains("link-port is off"))
    }

    @Test("node check does not pass if no node responds")
    func nobody() {
        let response = CheckRequest.Response(node: "n1", ClusterCheck(), members: [])
        #expect(!response.isEqual && !response.text.contains("No differences found"))
    }

    @Test("node check lists only the first 500 differences, and then says how many more there are")
    func many() {
        let response = Self.response { report in
            report.peers += (0..<600).map { CheckReport.Peer(name: "x\($0)", epoch: 1, isOutgoingUp: false) }
        }
        #expect(response.differences.count == 500 && response.differencesCount == 1_200)
        #expect(response.text.hasSuffix("\nand 700 more\n"))
    }
}
