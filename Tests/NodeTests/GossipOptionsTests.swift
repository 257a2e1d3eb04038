import ArgumentParser
import Gossip
import Testing

@testable import Dunlin
@testable import node

@Suite("Settings of gossip")
struct GossipOptionsTests {
    private static func problems(_ arguments: String...) throws -> [String] {
        try Settings(arguments: arguments, environment: [:]) { _ in "" }.problems
    }

    @Test("the default gossip settings are those of the LAN profile", arguments: [[], ["--gossip-profile", "lan"]])
    func defaults(arguments: [String]) throws {
        let node = try NodeOptions.parse(arguments).configuration
        #expect(node.gossipTiming == .lan)
        #expect(node.gossipPacketBytes == 1_400)
        #expect(!node.compressesGossip)
    }

    @Test(
        "--gossip-profile selects the profile with the given name",
        arguments: [("wan", GossipProfile.wan), ("local", .local)]
    )
    func profiles(name: String, profile: GossipProfile) throws {
        #expect(try NodeOptions.parse(["--gossip-profile", name]).configuration.gossipTiming == profile)
    }

    @Test(
        "a --gossip-mtu that is too large for UDP, too small for a message or not a number is refused",
        arguments: ["999", "65508", "0", "-1400", "many"]
    )
    func wrongSizes(size: String) {
        #expect(throws: (any Error).self) { try NodeOptions.parse(["--gossip-mtu=\(size)"]) }
    }

    @Test("a --gossip-mtu with no room for encryption and the gossip label is refused, and the error gives the minimum")
    func room() throws {
        #expect(try Self.problems("--gossip-mtu", "1000") == [])
        let withKey = try Self.problems("--gossip-mtu", "1028", "--cluster-key-file", "keys")
        #expect(withKey.count == 1 && withKey.first?.contains("set at least 1029") == true)
        #expect(try Self.problems("--gossip-mtu", "1029", "--cluster-key-file", "keys") == [])
        let withBoth = try Self.problems("--gossip-mtu", "1030", "--cluster-key-file", "keys", "--gossip-label", "abc")
        #expect(withBoth.first?.contains("set at least 1034") == true)
    }

    @Test("TLS for cluster links requires a certificate, a key and a CA file, and the error names any that are missing")
    func linkCertificates() throws {
        let cluster = try NodeOptions.parse(["--link-tls-cert=c", "--link-tls-key=k", "--link-tls-ca=a"]).cluster
        #expect(cluster.linkCertificates == .init(certificateFile: "c", privateKeyFile: "k", caFile: "a"))
        #expect(try NodeOptions.parse([]).cluster.linkCertificates == nil)
        let problems = try Self.problems("--link-tls-cert", "c")
        #expect(problems.first?.contains("link-tls-cert needs link-tls-key and link-tls-ca") == true)
        #expect(try Self.problems("--link-tls-ca", "a", "--link-tls-key", "k").count == 1)
    }
}
