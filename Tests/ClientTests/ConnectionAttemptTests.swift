import NIOCore
import NIOPosix
import TestSupport
import Testing

@testable import DunlinClient

@Suite("Connection attempts")
struct ConnectionAttemptTests {
    @Test(
        "the client times out if the server accepts its connection but never responds",
        arguments: [ServerAddress.Transport.tcp, .tls, .webSocket]
    )
    func timeout(transport: ServerAddress.Transport) async throws {
        let listener = try await ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .bind(host: "127.0.0.1", port: 0).get()
        defer { listener.close(promise: nil) }
        let server = ServerAddress(transport, host: "127.0.0.1", port: listener.localAddress?.port)
        var configuration = MQTTClientConfiguration(servers: [server])
        configuration.responseTimeout = .seconds(1)
        configuration.reconnect.isEnabled = false
        let client = MQTTClient(configuration)
        let error = await #expect(throws: MQTTError.self) { try await client.run() }
        #expect(error?.description.contains("timed out") == true)
    }

    @Test("the client pauses between connection attempts if servers redirect it endlessly", arguments: [1, 2, 1000])
    func redirects(hosts: Int) {
        var generator = SplitMix64(seed: 1)
        var plan = ServerPlan(["mqtt://host0"], Reconnect())
        var seconds = 0.0
        for attempt in 1...100 {
            let (server, pause) = plan.next(using: &generator)
            seconds += pause
            plan.onEnded(server, after: nil, reference: "host\(attempt % hosts)")
        }
        #expect(seconds > 30)
    }
}
