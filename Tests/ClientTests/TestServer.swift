import DunlinClient
import LocalBroker
import Logging
import NIOCore
import Protocol

/// A real broker for one test.
struct TestServer {
    let broker: Broker

    /// - Parameters:
    ///   - members: the cluster addresses that it announces in `$SYS`.
    ///   - configure: changes the broker's configuration.
    static func run(
        members: String? = nil,
        _ configure: (inout BrokerConfiguration) -> Void = { _ in },
        _ body: (TestServer) async throws -> Void
    ) async throws {
        var configuration = BrokerConfiguration()
        configuration.listeners = [.init(host: "127.0.0.1", port: 0)]
        configuration.shards = 1
        configuration.logger = Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }
        configure(&configuration)
        let broker = try await Broker.make(configuration: configuration)
        if let members { broker.addSystemTopics { [("servers/mqtt", members)] } }
        try await broker.bindListeners()
        await broker.acceptClients()
        do {
            try await body(TestServer(broker: broker))
        } catch {
            await broker.stop()
            throw error
        }
        await broker.stop()
    }

    /// Closes a client's connection.
    func disconnect(_ id: String) async {
        _ = await self.broker.disconnect(id)
    }

    /// The settings of a client of this server.
    func client(
        _ id: String,
        listener: String = "mqtt",
        over transport: ServerAddress.Transport = .tcp
    ) -> MQTTClientConfiguration {
        let port = self.broker.address(ofListener: listener)?.port
        let host = transport == .tls || transport == .secureWebSocket ? "localhost" : "127.0.0.1"
        var configuration = MQTTClientConfiguration(
            servers: [ServerAddress(transport, host: host, port: port)],
            clientID: id
        )
        configuration.logger = Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }
        configuration.reconnect.firstPause = .seconds(0.01)
        return configuration
    }
}
