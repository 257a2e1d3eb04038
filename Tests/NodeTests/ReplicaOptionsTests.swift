import ArgumentParser
import Cluster
import Gossip
import LocalBroker
import Testing

@testable import Dunlin
@testable import node

@Suite("Replication settings")
struct ReplicaOptionsTests {
    private static func problems(_ arguments: String...) throws -> [String] {
        try Settings(arguments: arguments, environment: ["HOME": "/home/ann"]) { _ in "" }.problems
    }

    @Test("with --data off a node has no replicas and no storage, and advertises no gossip tags for replication")
    func withoutData() throws {
        let node = try NodeOptions.parse(["--data", "off"]).configuration
        let configuration = node.replicaConfiguration
        #expect(configuration == ReplicaConfiguration())
        #expect(configuration.tags == [:])
        guard case .none = node.brokerConfiguration(defaultName: "").storage else {
            Issue.record("there is a storage")
            return
        }
    }

    @Test("by default a node has one replica, and stores its data in a folder for its name")
    func defaults() throws {
        let settings = try Settings(arguments: ["--name", "n1"], environment: ["XDG_STATE_HOME": "/s"]) { _ in "" }
        let node = settings.options.configuration
        #expect(node.replicaCount == 1)
        #expect(node.replicaConfiguration.directory == "/s/dunlin/n1/copies")
    }

    @Test("an unsupported number of replicas is refused with the valid range", arguments: ["4", "-1", "many"])
    func count(text: String) {
        let problems = CommandLineSettings.wrongValues(["--replicas=\(text)"])
        #expect(problems == ["--replicas: '\(text)' is not valid; expected a number from 0 to 3, such as 3"])
    }

    @Test("--without-replica accepts degrade, wait and reject, and the error for any other value lists these three")
    func withoutReplica() throws {
        for what in WithoutReplica.allCases {
            let node = try NodeOptions.parse(["--replicas", "1", "--without-replica", what.rawValue]).configuration
            #expect(node.replicaConfiguration.withoutReplica == what)
        }
        #expect(try NodeOptions.parse([]).replicas.withoutReplica == .degrade)
        let problems = CommandLineSettings.wrongValues(["--without-replica", "stop"])
        #expect(problems == ["--without-replica: 'stop' is not valid; expected degrade, wait or reject"])
    }

    @Test("a node with --join has one replica by default, but none with --replicas 0 or custom storage")
    func joining() throws {
        var node = try NodeOptions.parse(["--join", "10.0.0.2"]).configuration
        #expect(node.replicaCount == 1 && node.replicaConfiguration.isAutomatic)
        node.broker.storage = .custom(MemoryStorage())
        #expect(node.replicaCount == 0)
        #expect(try NodeOptions.parse(["--join", "10.0.0.2", "--replicas", "0"]).configuration.replicaCount == 0)
    }

    @Test("a node with replication but no data directory uses in-memory storage, which its status does not show")
    func memory() throws {
        let node = try NodeOptions.parse(["--replicas", "1"]).configuration
        let configuration = node.brokerConfiguration(defaultName: "")
        guard case .custom(let storage) = configuration.storage else {
            Issue.record("there is nothing to copy")
            return
        }
        #expect(storage is MemoryStorage)
        #expect(!configuration.showsStorage)
    }

    @Test("with a data directory, the broker stores its data there and hosts replicas in a subfolder")
    func directory() throws {
        let node = try NodeOptions.parse(["--replicas", "1", "--data", "/d", "--zone", "hall2"]).configuration
        let configuration = node.brokerConfiguration(defaultName: "")
        guard case .directory("/d") = configuration.storage else {
            Issue.record("it stores elsewhere")
            return
        }
        #expect(configuration.showsStorage)
        let replicas = node.replicaConfiguration
        #expect(replicas == ReplicaConfiguration(count: 1, zone: "hall2", hasStorage: true, directory: "/d/copies"))
        #expect(replicas.tags == ["replicas": "1", "zone": "hall2", "storage": "1"])
    }

    @Test("a 64-character zone name fits into the gossip tags, and the error for a longer name states that limit")
    func zone() async throws {
        let longest = String(repeating: "z", count: 64)
        let node = try NodeOptions.parse(["--replicas=1", "--zone=\(longest)", "--data=/d"]).configuration
        var tags = node.replicaConfiguration.tags
        for name in ["link", "mqtt", "mqtts", "ws", "wss"] { tags[name] = "65535" }
        tags.merge(["role": "dunlin", "version": "100.100.100", "draining": "1"]) { $1 }
        try await GossipNode.check(
            GossipConfiguration(
                name: "n1",
                bindAddress: "127.0.0.1",
                tags: tags,
                bootEpoch: .max,
                logger: BrokerConfiguration().logger
            )
        )
        for zone in ["\(longest)z", "hall 2", "Gebäude"] {
            let problems = CommandLineSettings.wrongValues(["--zone=\(zone)"])
            #expect(problems.first?.contains("expected up to 64 printable ASCII characters") == true, "\(zone)")
        }
    }

    @Test("replication settings are refused if they would have no effect, or if gossip or cluster links are off")
    func conflicts() throws {
        #expect(try Self.problems("--replicas", "1") == [])
        #expect(try Self.problems("--replicas", "0", "--zone", "a", "--without-replica", "degrade") == [])
        #expect(try Self.problems("--zone", "a") == [])
        let noData = try Self.problems("--zone", "a", "--data", "off")
        #expect(noData == ["zone has no effect without replication: set replicas, or remove data: off"])
        #expect(try Self.problems("--without-replica", "degrade", "--data", "off").count == 1)
        let noGossip = try Self.problems("--replicas", "1", "--gossip-port", "off")
        #expect(noGossip == ["replicas requires gossip, but gossip-port is off: remove one of the two settings"])
        let noLinks = try Self.problems("--replicas", "1", "--link-port", "off")
        #expect(noLinks.count == 1 && noLinks.first?.hasPrefix("replicas requires cluster links") == true)
    }
}
