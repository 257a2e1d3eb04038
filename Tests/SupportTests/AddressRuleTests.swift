import NIOCore
import Support
import Testing

@Suite("Private and public addresses")
struct AddressRuleTests {
    @Test(
        "loopback, link-local, carrier-grade NAT and private network addresses are classified as private",
        arguments: [
            "127.0.0.1", "127.8.9.1", "10.0.0.1", "10.255.0.1", "172.16.0.1", "172.31.255.1", "192.168.1.1",
            "169.254.1.1", "100.64.0.1", "100.127.1.1", "::1", "fe80::1", "febf::1", "fc00::1", "fdff::1",
            "::ffff:10.1.2.3",
        ]
    )
    func isPrivate(_ address: String) throws {
        #expect(AddressRule.isPrivate(try SocketAddress(ipAddress: address, port: 1)))
    }

    @Test(
        "addresses outside the private ranges count as public",
        arguments: [
            "8.8.8.8", "172.15.0.1", "172.32.0.1", "192.167.1.1", "192.169.1.1", "100.63.0.1", "100.128.0.1", "0.0.0.0",
            "::", "2001:db8::1", "fec0::1", "::ffff:8.8.8.8", "::2", "1::1",
        ]
    )
    func isPublic(_ address: String) throws {
        #expect(!AddressRule.isPrivate(try SocketAddress(ipAddress: address, port: 1)))
    }

    @Test("a Unix socket counts as private, and an unknown address does not")
    func noAddress() throws {
        #expect(AddressRule.isPrivate(try SocketAddress(unixDomainSocketPath: "/run/socket")))
        #expect(!AddressRule.isPrivate(nil))
    }

    @Test(
        "loopback and link-local addresses are classified separately from other private addresses",
        arguments: [
            ("127.8.9.1", .loopback), ("::1", .loopback), ("::ffff:127.0.0.1", .loopback), ("169.254.1.1", .linkLocal),
            ("fe80::1", .linkLocal), ("10.0.0.1", .site), ("fd00::1", .site), ("8.8.8.8", .other),
        ] as [(String, AddressScope)]
    )
    func scope(address: String, scope: AddressScope) throws {
        #expect(try SocketAddress(ipAddress: address, port: 1).withIPBytes { AddressScope($0) } == scope)
    }

    @Test(
        "a byte sequence with the wrong length for an IP address is not classified as a private address",
        arguments: [0, 3, 5, 15, 17]
    )
    func noBytes(count: Int) {
        #expect(![UInt8](repeating: 10, count: count).withUnsafeBytes { AddressScope($0) }.isPrivate)
    }
}
