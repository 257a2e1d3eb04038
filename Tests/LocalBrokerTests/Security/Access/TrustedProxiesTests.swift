import NIOCore
import Support
import Testing

@testable import LocalBroker

@Suite("X-Forwarded-For from trusted proxies")
struct TrustedProxiesTests {
    private static let trusted: [String] = ["127.0.0.1", "10.0.0.0/24", "fd00::/64", "198.51.100.1"]

    private static func client(_ fields: [String], peer: String = "10.0.0.1") throws -> TrustedProxies.Client? {
        try TrustedProxies(Self.trusted).client(behind: SocketAddress(ipAddress: peer, port: 5000), fields: fields)
    }

    @Test(
        "an entry may have a port, brackets and surrounding spaces, and an IPv4-mapped address is IPv4",
        arguments: [
            ("203.0.113.7", "203.0.113.7:0"), ("203.0.113.7:65535", "203.0.113.7:65535"),
            (" \t203.0.113.7 \t ", "203.0.113.7:0"), ("2001:DB8::7", "[2001:db8::7]:0"),
            ("2001:db8::7:80", "[2001:db8::7:80]:0"), ("[2001:db8::7]", "[2001:db8::7]:0"),
            ("[2001:db8::7]:80", "[2001:db8::7]:80"), ("::ffff:203.0.113.7", "203.0.113.7:0"),
            ("[::ffff:cb00:7107]:80", "203.0.113.7:80"),
        ]
    )
    func forms(entry: String, address: String) throws {
        let client = try #require(try Self.client([entry]))
        #expect(client.isNamed && client.address.plainDescription == address)
    }

    @Test(
        "the client is the rightmost entry that is not a trusted proxy, across repeated headers",
        arguments: [
            ["192.168.0.1, 203.0.113.7"], ["192.168.0.1", "203.0.113.7"], ["nonsense,,203.0.113.7"],
            ["10.0.0.2, 203.0.113.7, 10.0.0.3"], ["192.168.0.1, 203.0.113.7, [fd00::1]:80", "::ffff:10.0.0.255"],
        ]
    )
    func rightmost(fields: [String]) throws {
        let client = try #require(try Self.client(fields))
        #expect(client.isNamed && client.address.ipAddress == "203.0.113.7")
    }

    @Test(
        "an invalid entry is not skipped, because the client may have written the entries before it",
        arguments: [
            "", " ", "unknown", "unix:", "example.org", "203.0.113", "203.0.113.07", "203.0.113.7/32", "203.0.113.7:",
            "203.0.113.7:65536", "203.0.113.7:+80", "203.0.113.7 80", "\"203.0.113.7\"", "[2001:db8::7", "[]", ":",
            "[2001:db8::7]80", "[2001:db8::7]:", "fe80::1%eth0", "203.0.113.7\u{0}", "２03.0.113.7",
        ]
    )
    func invalid(entry: String) throws {
        for fields in [["192.168.0.1,\(entry)"], ["192.168.0.1", entry]] {
            let client = try #require(try Self.client(fields))
            #expect(!client.isNamed && client.address.plainDescription == "10.0.0.1:5000")
        }
    }

    @Test(
        "the header is ignored unless the peer is a trusted proxy",
        arguments: [
            ("10.0.0.255", true), ("::ffff:10.0.0.1", true), ("fd00::9", true), ("127.0.0.1", true),
            ("10.0.1.0", false), ("127.0.0.2", false), ("fd00:0:0:1::9", false), ("a00::1", false), ("::1", false),
        ]
    )
    func peers(peer: String, isTrusted: Bool) throws {
        #expect((try Self.client(["203.0.113.7"], peer: peer) != nil) == isTrusted)
    }

    @Test("a peer on a Unix socket is trusted if 127.0.0.1 is", arguments: [("127.0.0.1", true), ("10.0.0.1", false)])
    func unixSocket(trusted: String, isTrusted: Bool) throws {
        let peer = try SocketAddress(unixDomainSocketPath: "/run/mqtt.sock")
        let client = try TrustedProxies([trusted]).client(behind: peer, fields: ["203.0.113.7"])
        #expect((client != nil) == isTrusted)
    }

    @Test(
        "a client is private only if private proxies name it with a private address",
        arguments: [
            (["192.168.0.1"], true), (["192.168.0.1, 10.0.0.2"], true), (["203.0.113.7"], false), ([], false),
            (["unknown"], false), (["10.0.0.2"], false), (["unknown, 10.0.0.2"], false),
            (["192.168.0.1, 198.51.100.1"], false), (["192.168.0.1, 198.51.100.1, 10.0.0.2"], false),
        ] as [([String], Bool)]
    )
    func privateAddresses(fields: [String], isPrivate: Bool) throws {
        var remote = RemoteEndpoint(try SocketAddress(ipAddress: "10.0.0.1", port: 5000))
        remote.onForwarded(try #require(try Self.client(fields)))
        #expect((AddressRule.isPrivate(remote.address) && !remote.isBehindPublicProxy) == isPrivate)
    }

    @Test("a PROXY protocol header from a public address keeps the client public")
    func afterProxyProtocol() throws {
        var remote = RemoteEndpoint(try SocketAddress(ipAddress: "203.0.113.9", port: 5000))
        remote.onProxied(source: try SocketAddress(ipAddress: "10.0.0.1", port: 5000))
        remote.onForwarded(try #require(try Self.client(["192.168.0.1"])))
        #expect(remote.address?.ipAddress == "192.168.0.1" && remote.isBehindPublicProxy)
    }

    @Test(
        "an invalid trusted proxy is refused with an example",
        arguments: ["", "nginx", "10.0.0.0/33", "10.0.0.1:80"]
    )
    func invalidSetting(text: String) {
        var configuration = BrokerConfiguration.test()
        configuration.access.trustedProxies = [text]
        let error = #expect(throws: BrokerError.self) { try AccessControl(configuration) }
        #expect(error?.description.contains("'\(text)': expected an IP address or a network, such as 10.0.0.5") == true)
    }
}
