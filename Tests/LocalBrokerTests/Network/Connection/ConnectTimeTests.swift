import NIOCore
import NIOPosix
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("The connect timeout")
struct ConnectTimeTests {
    @Test("the test client detects a closed connection even if the server closes it right after accepting it")
    func closedAtOnce() async throws {
        let server = try await ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .childChannelInitializer { $0.close() }
            .bind(host: "127.0.0.1", port: 0).get()
        let address = try #require(server.localAddress)
        for _ in 0..<200 {
            let client = try await TestClient(to: address, version: .v311)
            try await client.expectClosed()
        }
        try await server.close()
    }
}
