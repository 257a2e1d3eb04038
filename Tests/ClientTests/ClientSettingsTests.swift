// This file imports no other module of Dunlin or SwiftNIO, so that it compiles only if one import is enough.
import DunlinClient
import Foundation
import Logging
import Testing

@Suite("The client's settings, with one import", .timeLimit(.minutes(2)))
struct ClientSettingsTests {
    private static let longest: Duration = .seconds(Int64.max) * 4

    @Test("binary payloads and an expiry reach a subscriber")
    func payloads() async throws {
        try await TestServer.run { server in
            var configuration = server.client("c")
            configuration.logger.logLevel = .error
            try await MQTTClient.withClient(configuration) { client in
                try await client.subscribe(to: Subscription(filter: "a", maximumQoS: QoS.atLeastOnce)) { messages in
                    var buffer = ByteBuffer()
                    buffer.writeInteger(UInt16(255))
                    var iterator = messages.makeAsyncIterator()
                    for var sent in [Message("a", buffer), Message("a", [0, 255]), Message("a", Data([0, 255]))] {
                        sent.expiry = .seconds(3600)
                        try await client.publish(sent)
                        let received = try #require(try await iterator.next())
                        #expect(received.data == Data([0, 255]))
                        #expect(received.payload.readableBytes == 2)
                        #expect(received.expiry.map { $0 > .zero && $0 <= .seconds(3600) } == true)
                    }
                }
            }
        }
    }

    @Test("a client with extremely long durations connects, and can be stopped while it waits to reconnect")
    func extremes() async throws {
        try await TestServer.run { server in
            var configuration = server.client("c")
            configuration.keepAlive = Self.longest
            configuration.responseTimeout = Self.longest
            configuration.session = .persistent(expiry: Self.longest)
            configuration.reconnect.firstPause = Self.longest
            configuration.reconnect.longestPause = Self.longest
            try await MQTTClient.withClient(configuration) { client in
                try await client.publish(Message("a", "x", qos: .atLeastOnce))
                await server.disconnect("c")
                #expect(await client.states.contains(.waiting))
            }
        }
    }

    @Test("a negative timeout or pause is an invalid configuration")
    func negative() async {
        var timeout = MQTTClientConfiguration(servers: ["mqtt://127.0.0.1:1"])
        var pause = timeout
        timeout.responseTimeout = .seconds(-1)
        pause.reconnect.firstPause = .seconds(-1)
        for configuration in [timeout, pause] {
            let error = await #expect(throws: MQTTError.self) { try await MQTTClient(configuration).run() }
            #expect(error?.code == .invalidConfiguration)
        }
    }
}
