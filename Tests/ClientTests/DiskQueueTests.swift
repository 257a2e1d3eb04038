import LocalBroker
import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinClient

@Suite("A client whose queue is on disk", .timeLimit(.minutes(2)))
struct DiskQueueTests {
    private static func configuration(_ server: TestServer, _ directory: String) -> MQTTClientConfiguration {
        var configuration = server.client("c")
        configuration.session = .persistent(expiry: .seconds(60))
        configuration.queue.directory = directory
        return configuration
    }

    @Test("messages that an offline client queued on disk are sent in order after the client restarts")
    func nextProcess() async throws {
        try await TemporaryDirectory.with { directory in
            try await TestServer.run { server in
                let configuration = Self.configuration(server, directory + "/queue")
                var offline = configuration
                offline.servers = ["mqtt://127.0.0.1:1"]
                for process in 0..<2 {
                    try await MQTTClient.withClient(offline) { client in
                        for number in 0..<100 {
                            try await client.enqueue(Message("a", "\(process * 100 + number)", qos: .exactlyOnce))
                        }
                    }
                }
                let messages = try await server.broker.messages(matching: "a")
                try await MQTTClient.withClient(configuration) { client in
                    try await client.publish(Message("a", "200", qos: .exactlyOnce))
                }
                var iterator = messages.makeAsyncIterator()
                for number in 0...200 { #expect(await iterator.next()?.text == "\(number)") }
                // The disk queue is now empty, so a later process has nothing to send.
                try await MQTTClient.withClient(configuration) { client in
                    try await client.waitForConnection()
                    #expect(client.statistics.messagesQueued == 0)
                    #expect(client.statistics.messagesInFlight == 0)
                }
            }
        }
    }

    @Test("a client's disk queue requires a persistent session, and only one client at a time can use its directory")
    func oneClient() async throws {
        try await TemporaryDirectory.with { directory in
            try await TestServer.run { server in
                var configuration = Self.configuration(server, directory)
                try await MQTTClient.withClient(configuration) { client in
                    try await client.publish(Message("a", "x", qos: .atLeastOnce))
                    await Self.expectRefusal("in use", configuration)
                }
                configuration.clientID = "other"
                await Self.expectRefusal("belongs to client \"c\"", configuration)
                configuration.session = .connection
                await Self.expectRefusal("session", configuration)
                configuration = Self.configuration(server, "/dev/null/queue")
                await Self.expectRefusal("/dev/null/queue", configuration)
            }
        }
    }

    private static func expectRefusal(_ text: String, _ configuration: MQTTClientConfiguration) async {
        let error = await #expect(throws: MQTTError.self) {
            try await MQTTClient.withClient(configuration) { client in
                try await client.publish(Message("a", "x", qos: .atLeastOnce))
            }
        }
        #expect(error?.code == .invalidConfiguration)
        #expect(error?.description.contains(text) == true, "\(error?.description ?? "")")
    }
}
