import Cluster
import Foundation
import Gossip
import LocalBroker
import NIOCore
import Testing

@testable import DunlinClusterCore
@testable import DunlinControl

@Suite("node status")
struct StatusTests {
    private static func response(
        _ change: (inout BrokerStatus, inout GossipStatistics, inout ClusterStatus) -> Void = { _, _, _ in }
    ) -> StatusRequest.Response {
        var (status, gossip, cluster) = (BrokerStatus(), GossipStatistics(), ClusterStatus())
        change(&status, &gossip, &cluster)
        let members = [
            Member(name: "n1", address: "127.0.0.1", port: 7946, isLocal: true),
            Member(name: "n2", address: "127.0.0.2", port: 7946),
            Member(name: "n3", address: "127.0.0.3", port: 7946, state: .dead),
        ]
        return StatusRequest.Response(
            node: NodeSection(
                name: "n1",
                release: "9.9.9",
                uptimeSeconds: 3_725,
                bootEpoch: 1_764_266_400_123,
                listeners: ["mqtt": "127.0.0.1:1883", "gossip": "127.0.0.1:7946"]
            ),
            broker: BrokerSection(status),
            gossip: GossipSection(members: members, statistics: gossip),
            links: LinksSection(cluster, members: members)
        )
    }

    private static func link(_ peer: String, _ state: LinkState) -> LinkStatistics {
        var link = LinkStatistics()
        link.peer = peer
        link.peerEpoch = 7
        link.state = state
        link.age = .seconds(61)
        return link
    }

    private static func json(_ response: StatusRequest.Response) throws -> [String: Any] {
        try #require(try JSONSerialization.jsonObject(with: JSONEncoder().encode(response)) as? [String: Any])
    }

    @Test("a node status response survives a JSON round trip")
    func roundTrip() throws {
        let response = Self.response { _, _, cluster in
            cluster.links = [Self.link("n2", .connected), Self.link("n3", .connecting(reason: "no"))]
        }
        let decoded = try JSONDecoder().decode(StatusRequest.Response.self, from: JSONEncoder().encode(response))
        #expect(decoded == response)
    }

    @Test("the storage section of the status reports writes, write failures and corruption")
    func storage() throws {
        var section = StorageSection(failing: false, writes: 4, changes: 10, failures: 1, writeSeconds: 0.002)
        #expect(section.text.contains("  ok\n") && section.text.contains("4 (10 changes), 500 µs per write"))
        #expect(!section.text.contains("corruption"))
        section.failing = true
        section.corruption = .init(reason: "torn", file: "/d/old", kept: 3)
        #expect(section.text.contains("writes are failing"))
        #expect(section.text.contains("torn; 3 records recovered from /d/old"))
        var response = Self.response()
        #expect(!response.text.contains("\nstorage\n"))
        response.storage = section
        #expect(response.text.contains("\nstorage\n"))
        #expect(try JSONDecoder().decode(StatusRequest.Response.self, from: JSONEncoder().encode(response)) == response)
    }

    @Test("a node that refuses clients at a limit is not ready, unless it holds the virtual address and has clients")
    func readinessAtLimit() {
        var response = Self.response { _, _, cluster in cluster.links = [] }
        (response.node.acceptsClients, response.node.shortage) = (true, Shortage.connections.rawValue)
        response.broker.clientsConnected = 1
        #expect(Readiness.findings(response) == [.connections])
        response.virtualAddress = VirtualAddressSection(
            address: "192.0.2.1",
            holders: [response.node.name],
            unreported: [],
            isKeepalivedRunning: true,
            isInterfaceUp: true
        )
        #expect(Readiness.findings(response).isEmpty)
        (response.broker.clientsConnected, response.node.shortage) = (0, Shortage.memory.rawValue)
        #expect(Readiness.findings(response) == [.memory])
    }

    @Test("without --virtual-address, a node that has a partner stays ready at a limit while it has clients")
    func readinessAtLimitWithUnknownAddress() {
        var response = Self.response { _, _, cluster in
            var link = Self.link("n2", .connected)
            link.isInSync = true
            cluster.links = [link]
        }
        (response.node.acceptsClients, response.node.shortage) = (true, Shortage.connections.rawValue)
        #expect(Readiness.findings(response) == [.connections])
        response.broker.clientsConnected = 1
        #expect(Readiness.findings(response).isEmpty)
    }

    @Test("a node is ready only if it accepts clients, its storage works, and it has caught up with the cluster")
    func readiness() {
        var response = Self.response { _, _, cluster in
            var link = Self.link("n2", .connected)
            link.isInSync = true
            cluster.links = [link, Self.link("n3", .connecting(reason: "no"))]
        }
        response.node.acceptsClients = false
        #expect(Readiness.obstacles(response) == ["the node is starting or stopping and does not accept clients"])
        response.node.acceptsClients = true
        response.storage = StorageSection(failing: false, writes: 4, changes: 10, failures: 1, writeSeconds: 0.002)
        #expect(Readiness.obstacles(response).isEmpty)
        response.storage?.failing = true
        #expect(Readiness.obstacles(response) == ["storage writes are failing; see the log"])
        response.storage = nil
        response.links?.peers[0].inSync = false
        #expect(Readiness.obstacles(response) == ["the node is not in sync with any peer that started before it"])
        response.links?.peers[0].bootEpoch = response.node.bootEpoch + 1
        response.links?.peers[1].bootEpoch = response.node.bootEpoch + 1
        #expect(Readiness.obstacles(response).isEmpty)
        // A node without peers has nothing to synchronize.
        response.links?.peers = []
        #expect(Readiness.obstacles(response).isEmpty)
    }

    @Test("a standalone node's status has no gossip or links section")
    func alone() throws {
        var response = Self.response()
        response.gossip = nil
        response.links = nil
        #expect(Set(try Self.json(response).keys) == ["node", "broker"])
        #expect(!response.text.contains("gossip\n") && !response.text.contains("links\n"))
        #expect(response.text.contains("broker\n"))
    }

    @Test("the node section of the status has the name, release, uptime, boot epoch and listeners")
    func node() throws {
        let response = Self.response()
        let text = """
            node n1, Dunlin 9.9.9
              up          1 h 2 min
              boot epoch  1764266400123
              gossip      127.0.0.1:7946
              mqtt        127.0.0.1:1883

            """
        #expect(response.node.text == text)
        #expect(response.text.hasPrefix(text + "\nbroker\n"))
        let node = try #require(try Self.json(response)["node"] as? [String: Any])
        let keys: Set = ["name", "release", "uptime_seconds", "boot_epoch", "listeners", "accepts_clients", "rejected"]
        #expect(Set(node.keys) == keys)
    }

    @Test("broker counters that are zero appear in the status JSON but are omitted from the status text")
    func broker() throws {
        let response = Self.response { status, _, _ in
            status.clientsConnected = 3
            status.clientsDisconnected = 2
            status.retainedMessages = 7
            status.retainedBytes = 2_048
            status.statistics.droppedSlowConsumer = 4
            status.statistics.droppedTooLarge = 5
            status.statistics.acceptPauses = 6
            status.statistics.bytesSent = 5 << 20
        }
        let lines = response.broker.text.split(separator: "\n").map(String.init)
        #expect(lines.first == "broker")
        for line in [
            "  clients        3 connected, 2 offline with persistent sessions", "  retained       7 (2.0 KiB)",
            "  dropped        size 5, slow 4", "  errors         none", "  limits         connect rate 6",
            "  bytes          0 B in, 5.0 MiB out",
        ] {
            #expect(lines.contains(line), "\(line)")
        }
        let broker = try #require(try Self.json(response)["broker"] as? [String: Any])
        #expect(broker["dropped"] as? [String: Int] == ["slow": 4, "queue": 0, "size": 5])
        #expect(broker["errors"] as? [String: Int] == ["mqtt": 0, "tls": 0, "websocket": 0, "proxy": 0])
        #expect((broker["limits"] as? [String: Int])?["connect_rate"] == 6)
        // A value that the system does not report is omitted, rather than 0.
        #expect(broker["resident_bytes"] == nil)
        #expect(broker["clients_connected"] as? Int == 3)
    }

    @Test("the gossip section of the status shows the members by state, the health score and the counters")
    func gossip() throws {
        let response = Self.response { _, gossip, _ in
            gossip.packetsReceived = 9
            gossip.replayed = 2
            gossip.publicAddressesDropped = 1
            gossip.healthScore = 3
        }
        let text = try #require(response.gossip?.text)
        #expect(text.contains("  members       2 alive, 1 dead\n"))
        #expect(text.contains("  health score  3 (0 is healthy)\n"))
        #expect(text.contains("  false alarms  0 about this node\n  stalls        0\n"))
        #expect(text.contains("  dropped       replayed 2, strangers dropped 1\n"))
        #expect(try #require(Self.response().gossip?.text).contains("  dropped       none\n"))
        let gossip = try #require(try Self.json(response)["gossip"] as? [String: Any])
        #expect(gossip["members"] as? [String: Int] == ["alive": 2, "suspect": 0, "dead": 1, "left": 0])
        let counters = try #require(gossip["counters"] as? [String: Int])
        let statistics = GossipStatistics()
        #expect(counters.count == statistics.activity.count + statistics.dropped.count)
        #expect(counters["replayed"] == 2 && counters["packets_received"] == 9 && counters["oversized"] == 0)
    }

    @Test("the gossip $SYS topics cover members by state, the health score and every counter, each once")
    func topics() {
        var statistics = GossipStatistics()
        statistics.plaintextDropped = 5
        let members = [Member(name: "n1", address: "127.0.0.1", port: 7946, state: .suspect)]
        let topicValues = GossipSection.systemTopicValues(members: members, statistics: statistics)
        let values = Dictionary(topicValues.map { ($0.name, $0.value) }) { first, _ in first }
        #expect(values.count == topicValues.count)
        #expect(topicValues.count == 4 + 1 + statistics.activity.count + statistics.dropped.count)
        #expect(values["gossip/members/suspect"] == 1 && values["gossip/members/alive"] == 0)
        #expect(values["gossip/plaintext-dropped"] == 5)
    }

    @Test("the status text has a row for each link, followed by connection errors and dropped messages")
    func links() throws {
        let response = Self.response { _, _, cluster in
            cluster.tableSequence = 5
            cluster.tableCount = 2
            cluster.tableDigest = 0xAB
            for kind in [.handshake, .unreachable, .handshake] as [LinkFailures.Kind] {
                cluster.totals.failures.count(kind)
            }
            var up = Self.link("n2", .connected)
            up.isUp = true
            up.isInSync = true
            up.bytesRaw = 4_096
            up.bytesSent = 1_024
            up.roundTripMicroseconds = 412
            up.queuedMessages = 3
            up.queuedBytes = 100
            up.tableCount = 1
            up.tableSequence = 9
            up.sender.lost = 2
            cluster.links = [
                up, Self.link("n3", .connecting(reason: "connection refused")),
                Self.link("n4", .unlinked(reason: "no\u{1b} key")),
            ]
        }
        let expected = """
            links
              local table  entries 2, version 5
              failures     handshake 2, unreachable 1
              peer  state       for        round trip  queue      sent               received  table
              n2    connected   1 min 1 s  0.412 ms    3 (100 B)  1.0 KiB (4.0 KiB)  0 B       entries 1, version 9
              n3    connecting  1 min 1 s  -           0          0 B                0 B       entries 0, version 0, not in sync
              n4    unlinked    1 min 1 s  -           0          0 B                0 B       entries 0, version 0, not in sync
              n2: dropped lost 2
              n3: connection refused
              n4: no\\u{1b} key

            """
        #expect(response.links?.text == expected)
    }

    @Test("the status of a relayed link names the relay node and says why the direct connection failed")
    func relayedLinks() throws {
        let response = Self.response { _, _, cluster in
            var out = Self.link("n2", .connected)
            (out.isUp, out.via, out.directFailure) = (true, "n3", "no connection in time")
            var back = Self.link("n4", .connected)
            (back.isUp, back.incomingVia) = (true, "n3")
            cluster.links = [out, back]
        }
        let text = try #require(response.links?.text)
        #expect(text.contains("  n2: outgoing link is relayed through n3: no connection in time\n"))
        #expect(text.contains("  n4: incoming link is relayed through n3\n"))
        let links = try #require(try Self.json(response)["links"] as? [String: Any])
        let peers = try #require(links["peers"] as? [[String: Any]])
        #expect(peers.map { $0["state"] as? String } == ["connected", "connected"])
        #expect(peers.map { $0["via"] as? String } == ["n3", nil])
        #expect(peers.map { $0["incoming_via"] as? String } == [nil, "n3"])
        #expect(peers.map { $0["reason"] as? String } == ["no connection in time", nil])
    }

    @Test("a small clock offset to a peer appears only in the status JSON, and a large one also causes a text warning")
    func clocks() throws {
        let response = Self.response { _, _, cluster in
            let leads: [(name: String, milliseconds: Int64?)] = [("n2", -90_000), ("n3", 59_000), ("n4", nil)]
            cluster.links = leads.map { name, lead in
                var link = Self.link(name, .connected)
                link.wallLead = lead
                return link
            }
        }
        let text = try #require(response.links?.text)
        #expect(text.contains("  n2: clock is 90 s behind; check time synchronization on both nodes\n"))
        #expect(!text.contains("n3: clock") && !text.contains("n4: clock"))
        let links = try #require(try Self.json(response)["links"] as? [String: Any])
        let peers = try #require(links["peers"] as? [[String: Any]])
        #expect(peers.map { $0["clock_ahead_ms"] as? Int } == [-90_000, 59_000, nil])
    }

    @Test("the link status shows a member whose links are disabled as unlinked, and does not list Serf agents")
    func unlinked() {
        let node = ["role": "dunlin"]
        let members = [
            Member(name: "n1", address: "127.0.0.1", port: 7946, tags: node, isLocal: true),
            Member(name: "n5", address: "127.0.0.5", port: 7946, tags: node, bootEpoch: 3),
            Member(name: "n6", address: "127.0.0.6", port: 7946, state: .dead, tags: node),
            Member(name: "n7", address: "127.0.0.7", port: 7946, tags: ["role": "dunlin", "link": "7947"]),
            Member(name: "serf", address: "127.0.0.8", port: 7946, tags: ["role": "watcher"]),
        ]
        var status = ClusterStatus()
        status.links = [Self.link("n7", .connected)]
        let peers = LinksSection(status, members: members).peers
        #expect(peers.map(\.name) == ["n5", "n7"])
        #expect(peers.map(\.state) == [.unlinked, .connected])
        #expect(peers.first?.reason == "cluster links are disabled on that node (link-port is off)")
        #expect(peers.first?.bootEpoch == 3)
    }

    @Test("the status JSON has every counter of each link, and omits unknown values")
    func linksAsJSON() throws {
        let response = Self.response { _, _, cluster in
            cluster.tableDigest = 0xAB
            var up = Self.link("n2", .connected)
            up.isUp = true
            up.bytesRaw = 4_096
            up.bytesSent = 1_023
            cluster.links = [up, Self.link("n3", .connecting(reason: nil))]
        }
        let links = try #require(try Self.json(response)["links"] as? [String: Any])
        #expect((links["own_table"] as? [String: Any])?["digest"] as? String == "00000000000000ab")
        let peers = try #require(links["peers"] as? [[String: Any]])
        #expect(peers.map { $0["lanes"] as? Int } == [1, 0])
        #expect(peers.map { $0["state"] as? String } == ["connected", "connecting"])
        #expect(peers.map { $0["compression_ratio"] as? Double } == [4, nil])
        #expect(peers.allSatisfy { $0["round_trip_ms"] == nil && $0["reason"] == nil })
        let counters = try #require(peers[0]["counters"] as? [String: Int])
        #expect(counters.count == LinkStatistics().counters.count)
        #expect(counters["bytes_sent_raw"] == 4_096)
        #expect(peers[0]["dropped"] as? [String: Int] == ["at_most_once": 0, "lost": 0, "oversized": 0])
    }

    @Test(
        "the status text prints a duration in its two largest units",
        arguments: [(0, "0 s"), (59, "59 s"), (60, "1 min"), (3_600, "1 h"), (90_061, "1 d 1 h"), (86_460, "1 d")]
    )
    func duration(seconds: Int, text: String) {
        #expect(StatusText.duration(seconds: seconds) == text)
    }

    @Test(
        "the status text prints sizes from 1 KiB upward in binary units with one decimal place",
        arguments: [
            (0 as UInt64, "0 B"), (1_023, "1023 B"), (1_024, "1.0 KiB"), (1_048_575, "1023.9 KiB"),
            (1 << 20, "1.0 MiB"),
            (1_649_267_441, "1.5 GiB"), (.max, "16383.9 PiB"),
        ]
    )
    func bytes(count: UInt64, text: String) {
        #expect(StatusText.bytes(count) == text)
    }
}
