import Foundation
import Logging
import NIOCore
import Support
import Synchronization
import TestSupport
import Testing

@testable import Gossip

@Suite("Nodes on real sockets")
struct GossipNodeTests {
    private func startCluster(_ count: Int, profile: GossipProfile = .local) async throws -> [TestNode] {
        var nodes: [TestNode] = []
        for index in 1...count {
            nodes.append(
                try await TestNode.start(
                    "n\(index)",
                    bind: "127.0.0.\(index)",
                    seeds: nodes.first.map { [$0.seed] } ?? [],
                    tags: ["role": "broker", "n": "\(index)"],
                    profile: profile
                )
            )
        }
        let names = (1...count).map { "n\($0)" }
        for node in nodes { try await eventually("all join") { await node.alive() == names } }
        return nodes
    }

    @Test("three gossip nodes form a cluster, and a member's tags and address are visible to its peer")
    func join() async throws {
        let nodes = try await self.startCluster(3)
        let member = try #require(await nodes[1].member("n3"))
        #expect(member.tags == ["role": "broker", "n": "3", "epoch": "1"])
        #expect(member.bootEpoch == 1)
        #expect(member.address == "127.0.0.3")
        for node in nodes { await node.node.shutdown() }
    }

    @Test("a node that stops responding is declared dead by the others")
    func unresponsiveMember() async throws {
        let nodes = try await self.startCluster(3, profile: .lan)
        await nodes[2].node.shutdown()
        for node in nodes[0...1] {
            try await eventually("failed") { node.log.all.contains { $0.isFailed("n3") } }
        }
        for node in nodes[0...1] { await node.node.shutdown() }
    }

    @Test("when a node leaves gracefully, its peers report that it has left, not that it has failed")
    func leave() async throws {
        let nodes = try await self.startCluster(3)
        await nodes[2].node.leave()
        await nodes[2].node.shutdown()
        for node in nodes[0...1] {
            try await eventually("left") { node.log.all.contains { $0.isLeft("n3") } }
            #expect(!node.log.all.contains { $0.isFailed("n3") })
            await node.node.shutdown()
        }
    }

    @Test("when confirmDead reports a member dead on one node, every node learns of the death without probing")
    func confirmDead() async throws {
        var profile = GossipProfile.lan
        profile.probeInterval = .hours(1)
        let nodes = try await self.startCluster(3, profile: profile)
        await nodes[2].node.shutdown()
        nodes[0].node.confirmDead(name: "n3", bootEpoch: 1)
        for node in nodes[0...1] {
            try await eventually("failed") { node.log.all.contains { $0.isFailed("n3") } }
        }
        for node in nodes[0...1] { await node.node.shutdown() }
    }

    @Test("a live node that is wrongly declared dead is soon listed as alive again by every node")
    func refute() async throws {
        let nodes = try await self.startCluster(3)
        nodes[0].node.confirmDead(name: "n3", bootEpoch: nil)
        try await eventually("dead") { nodes[0].log.all.contains { $0.isFailed("n3") } }
        for node in nodes { try await eventually("back") { await node.alive() == ["n1", "n2", "n3"] } }
        for node in nodes { await node.node.shutdown() }
    }

    @Test("when a node restarts at another address, its peers replace its old member entry and list the new address")
    func restart() async throws {
        let nodes = try await self.startCluster(3, profile: .wan)
        await nodes[2].node.shutdown()
        let reborn = try await TestNode.start(
            "n3",
            bind: "127.0.0.33",
            seeds: [nodes[0].seed],
            profile: .wan,
            bootEpoch: 2
        )
        for node in nodes[0...1] {
            try await eventually("replaced") {
                node.log.all.contains {
                    if case .replaced(let old, let new) = $0 { old.bootEpoch == 1 && new.bootEpoch == 2 } else { false }
                }
            }
            #expect(await node.member("n3")?.address == "127.0.0.33")
        }
        for node in nodes[0...1] + [reborn] { await node.node.shutdown() }
    }

    @Test("a second live node with the same name is refused, and the cluster keeps the first")
    func conflict() async throws {
        let nodes = try await self.startCluster(2)
        let second = try await TestNode.start("n2", bind: "127.0.0.22", seeds: [nodes[0].seed], bootEpoch: 2)
        try await eventually("refused") {
            second.log.all.contains {
                if case .nameConflict("n2", let holder, _, localIsRefused: true) = $0 {
                    holder.hasPrefix("127.0.0.2:")
                } else {
                    false
                }
            }
        }
        #expect(await nodes[0].member("n2")?.bootEpoch == 1)
        #expect(!nodes[0].log.all.contains { if case .replaced = $0 { true } else { false } })
        for node in nodes + [second] { await node.node.shutdown() }
    }

    @Test("a node that restarts at another address finds the cluster through its remembered members")
    func rememberedMembers() async throws {
        let nodes = try await self.startCluster(2)
        let stored = Mutex<[KnownMember]>([])
        var configuration = GossipConfiguration(
            name: "n3",
            bindAddress: "127.0.0.3",
            port: 0,
            seeds: [nodes[0].seed],
            profile: .local,
            bootEpoch: 1,
            logger: Logger(label: "n3") { _ in SwiftLogNoOpLogHandler() }
        )
        configuration.storeRememberedMembers = { all in stored.withLock { $0 = all } }
        let first = try await GossipNode.start(configuration) { _ in }
        try await eventually("both are kept") { stored.withLock { $0.map(\.name) } == ["n1", "n2"] }
        await first.leave()
        await first.shutdown()
        configuration.rememberedMembers = stored.withLock { $0 } + [.init(name: "n4", host: "no address", port: 1)]
        configuration.seeds = []
        configuration.bindAddress = "127.0.0.33"
        configuration.bootEpoch = 2
        let second = try await GossipNode.start(configuration) { _ in }
        for node in nodes { try await eventually("back") { await node.alive() == ["n1", "n2", "n3"] } }
        #expect(await nodes[0].member("n3")?.address == "127.0.0.33")
        for node in nodes { await node.node.shutdown() }
        await second.shutdown()
    }

    @Test("a seed that has not started yet is retried until it responds")
    func lateSeed() async throws {
        // A port that was found free and released could be taken before the seed starts. So use an address that is
        // unique to this process, and a port below the ephemeral range.
        let process = UInt32(bitPattern: getpid())
        let seed = GossipConfiguration.Seed(
            host: "127.\(64 + process >> 16 & 63).\(process >> 8 & 255).\(process & 255)",
            port: 20_000
        )
        let early = try await TestNode.start("b", bind: "127.0.0.2", seeds: [seed])
        try await eventually("first failure") { await early.node.statistics().exchangesFailed > 0 }
        let late = try await TestNode.start("a", bind: seed.host, port: seed.port)
        for node in [early, late] { try await eventually("joined") { await node.alive() == ["a", "b"] } }
        for node in [early, late] { await node.node.shutdown() }
    }

    @Test("a node joins a seed given by host name, and advertises the local address from which it reaches that seed")
    func seedByName() async throws {
        let first = try await TestNode.start("a", bind: "127.0.0.1")
        let second = try await TestNode.start(
            "b",
            bind: "0.0.0.0",
            seeds: [.init(host: "localhost", port: first.node.boundPort)]
        )
        // The route to the seed determines which of the host's addresses is advertised.
        #expect(second.node.advertisedAddress.host == "127.0.0.1")
        for node in [first, second] { try await eventually("joined") { await node.alive() == ["a", "b"] } }
        for node in [first, second] { await node.node.shutdown() }
    }

    @Test("a gossip node advertises the address and port that are configured for it")
    func advertise() async throws {
        let logger = Logger(label: "a") { _ in SwiftLogNoOpLogHandler() }
        let configuration = GossipConfiguration(
            name: "a",
            bindAddress: "127.0.0.1",
            port: 0,
            advertise: .init(host: "10.1.2.3", port: 99),
            bootEpoch: 1,
            logger: logger
        )
        let node = try await GossipNode.start(configuration) { _ in }
        #expect(node.advertisedAddress == ("10.1.2.3", 99))
        #expect(await node.members().first?.address == "10.1.2.3")
        await node.shutdown()
        #expect(await node.members().isEmpty)
    }

    @Test("a node's changed gossip tags reach the other nodes, and oversized tags are refused")
    func tags() async throws {
        let nodes = try await self.startCluster(2)
        try await nodes[0].node.setTags(["draining": "yes"])
        try await eventually("seen") { await nodes[1].member("n1")?.tags["draining"] == "yes" }
        await #expect(throws: GossipError.tagsTooLarge(bytes: 615)) {
            try await nodes[0].node.setTags(["x": String(repeating: "y", count: 600)])
        }
        for node in nodes { await node.node.shutdown() }
    }

    @Test("starting gossip on a port that is in use fails with an error that names the port")
    func portInUse() async throws {
        let first = try await TestNode.start("a")
        let port = first.node.boundPort
        await #expect(throws: GossipError.portInUse(transport: "tcp", address: "127.0.0.1:\(port)")) {
            _ = try await TestNode.start("b", port: port)
        }
        await first.node.shutdown()
    }

    @Test("a gossip node reopens its UDP socket after an error has closed it")
    func reopen() async throws {
        let nodes = try await self.startCluster(2, profile: .lan)
        await nodes[1].node.breakDatagrams()
        let before = await nodes[1].node.statistics().packetsReceived
        try await eventually("packets again") { await nodes[1].node.statistics().packetsReceived > before + 2 }
        #expect(!nodes[0].log.all.contains { $0.isFailed("n2") })
        for node in nodes { await node.node.shutdown() }
    }
}
