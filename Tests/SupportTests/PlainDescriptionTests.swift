import NIOCore
import NIOSSL
import Support
import Testing

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

@Suite("Plain descriptions")
struct PlainDescriptionTests {
    private struct DescribedError: Error, CustomStringConvertible {
        let description: String = "line 3 is invalid"
    }

    @Test("a socket address is described as host:port or as its path, as a user would write it")
    func addresses() throws {
        let addresses: [SocketAddress] = [
            try SocketAddress(ipAddress: "127.0.0.1", port: 1883),
            try SocketAddress(ipAddress: "fd00::1", port: 8883),
            try SocketAddress(unixDomainSocketPath: "/run/mqtt.sock"),
            try SocketAddress(unixDomainSocketPath: ""),
        ]
        let descriptions: [String] = addresses.map { $0.plainDescription }
        #expect(descriptions == ["127.0.0.1:1883", "[fd00::1]:8883", "/run/mqtt.sock", "Unix socket"])
    }

    @Test("the plain description of a system or library error gives its reason, without type names")
    func errors() {
        let cases: [(error: any Error, expected: String)] = [
            (IOError(errnoCode: ECONNREFUSED, reason: "connect(descriptor:addr:size:)"), "connection refused"),
            (ChannelError.connectTimeout(.seconds(1)), "connection timed out"),
            (ChannelError.ioOnClosedChannel, "connection closed"),
            (SocketAddressError.failedToParseIPString("gw1"), "'gw1' is not an IP address"),
            (SocketAddressError.unixDomainSocketPathTooLong, "the socket path is too long"),
            (NIOSSLError.uncleanShutdown, "connection closed by the peer"),
            (NIOSSLError.failedToLoadCertificate, "TLS failed: cannot load the certificate"),
            (NIOSSLError.handshakeFailed(.sslError([])), "TLS handshake failed: unexpected error in the TLS library"),
            (NIOSSLExtraError.failedToValidateHostname, "the certificate does not match the host name"),
            (NIOSSLExtraError.cannotUseIPAddressInSNI, "the host name is not a valid TLS server name"),
            (CocoaError(.fileReadNoPermission), "permission denied"),
            (CancellationError(), "the operation was cancelled"),
        ]
        for (error, expected) in cases {
            #expect(plainDescription(of: error) == expected)
        }
    }

    @Test("an error that provides its own description is displayed with that description unchanged")
    func otherError() {
        #expect(plainDescription(of: DescribedError()) == "line 3 is invalid")
    }

    @Test("a promoted replica is displayed as 'NAME (promoted replica)', where NAME is the name of its primary")
    func nodeNames() {
        #expect("gw3~my6eifrp~71jwt9".nodeDisplayName == "gw3 (promoted replica)")
        #expect("a~b~my6eifrp~71jwt9".nodeDisplayName == "a~b (promoted replica)")
        let ordinaryNames: [String] = ["gw3", "", "~~", "site~rack~1", "site~building-2~1"]
        for name in ordinaryNames {
            #expect(name.nodeDisplayName == name)
        }
    }
}
