import DunlinClient
import Foundation

/// Publishes the machine's load. Unacknowledged messages are queued on disk in "sensor-7.queue", so neither an outage
/// nor a restart loses or duplicates a value.
///
///     swift run Sensor gateway-1 gateway-2
///     mosquitto_sub -h gateway-1 -t 'plant/#'
@main struct Sensor {
    static func main() async throws {
        let servers = try CommandLine.arguments.dropFirst().map { text throws(MQTTError) in try ServerAddress(text) }
        var configuration = MQTTClientConfiguration(servers: servers, clientID: "sensor-7")
        configuration.session = .persistent(expiry: nil)
        configuration.queue = OfflineQueue(directory: "sensor-7.queue", count: 1_000_000, bytes: 100 << 20)
        try await MQTTClient.withClient(configuration) { client in
            while true {
                let load = try String(contentsOfFile: "/proc/loadavg", encoding: .utf8).prefix { $0 != " " }
                let value = "\(Date().timeIntervalSince1970) \(load)"
                // The message is on disk when this returns.
                try await client.enqueue(Message("plant/sensor-7", value, qos: .exactlyOnce))
                print(value)
                try await Task.sleep(for: .milliseconds(20))
            }
        }
    }
}
