import DunlinClient
import Foundation

/// A camera that publishes an image file on request, and prints why it loses its connection.
///
///     swift run Camera latest.jpg gateway-1 gateway-2
///     mosquitto_sub -h gateway-1 -t camera-2/image -C 1 -N > copy.jpg
///     mosquitto_pub -h gateway-1 -t camera-2/command -m capture      # or: retire
@main struct Camera {
    static func main() async throws {
        guard CommandLine.arguments.count > 2 else { return print("usage: Camera FILE SERVER...") }
        let image = URL(fileURLWithPath: CommandLine.arguments[1])
        let servers = try CommandLine.arguments.dropFirst(2).map { text throws(MQTTError) in try ServerAddress(text) }
        let client = MQTTClient(Self.configuration(servers))
        let changes: MQTTStateChanges = client.states.changes
        async let running: Void = client.run()
        async let serving: Void = Self.serve(image, client)
        for await change in changes {
            if let cause = change.cause { print(change.state, cause) }
        }
        print(client.statistics.messagesQueued, "messages not sent")
        try await running
        try await serving
    }

    static func configuration(_ servers: [ServerAddress]) -> MQTTClientConfiguration {
        var configuration = MQTTClientConfiguration(servers: servers, clientID: "camera-2")
        configuration.session = .persistent(expiry: .seconds(3600))
        configuration.keepAlive = .seconds(20)
        configuration.responseTimeout = .seconds(5)
        configuration.reconnect.isEnabled = true
        configuration.reconnect.requiresInitialConnection = true
        configuration.reconnect.firstPause = .milliseconds(200)
        configuration.reconnect.longestPause = .seconds(10)
        configuration.logger.logLevel = .warning
        // A short outage does not mark the camera as offline.
        configuration.will = Will(topic: "camera-2/state", payload: Array("offline".utf8))
        configuration.will?.delay = .seconds(30)
        configuration.will?.properties.messageExpiry = .seconds(86_400)
        return configuration
    }

    static func serve(_ image: URL, _ client: MQTTClient) async throws {
        defer { client.stop() }
        let options = ReadingOptions(keepsSubscription: true, requiresAllFilters: false)
        try await client.subscribe(to: "camera-2/command", "cameras/command", options: options) { commands in
            print("ready")
            for try await command in commands {
                switch command.text {
                case "capture": try await Self.publish(Data(contentsOf: image), client)
                case "retire": return
                default: try await client.publish(Message("camera-2/rejected", command.bytes))
                }
            }
        }
        // The broker no longer queues commands for a retired camera.
        try await client.unsubscribeAndWait(from: ["camera-2/command", "cameras/command"])
        print("retired")
    }

    static func publish(_ image: Data, _ client: MQTTClient) async throws {
        var message = Message("camera-2/image", image, qos: .atLeastOnce)
        message.expiry = .seconds(60)
        try await client.publish(message)
        var size = ByteBuffer()
        size.writeInteger(UInt32(message.data.count))
        try await client.publish(Message("camera-2/size", size, qos: .atLeastOnce))
    }
}
