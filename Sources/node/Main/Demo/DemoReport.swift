import DunlinControl
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The addresses and process IDs of a demo that is ready. `dunlin demo --json` prints it.
struct DemoReport: Encodable {
    struct Node: Encodable {
        var name: String
        var pid: Int
        var host: String
        /// The port for MQTT over TCP.
        var port: Int
        var websocket: String
        var console: String
        /// The path of the control socket.
        var socket: String
        /// The path of the log file.
        var log: String

        var server: String { "\(self.host):\(self.port)" }

        init(_ node: DemoNode) {
            self.name = node.name
            self.pid = Int(node.process?.id ?? 0)
            self.host = DemoNode.host
            self.port = node.ports["mqtt"] ?? 0
            self.websocket = "ws://\(node.address("ws"))/mqtt"
            self.console = "http://\(node.address("console"))/"
            self.socket = node.control.path
            self.log = node.logPath
        }
    }

    var nodes: [Node]
    /// A one-time login link for the web console.
    var console: String
    var directory: String

    var text: String {
        let rows = self.nodes.map { "\($0.name)  mqtt://\($0.server)  \($0.websocket)  pid \($0.pid)\n" }
        let state =
            self.nodes.count == 1
            ? "One node is ready. It has no replica."
            : "\(self.nodes.count) nodes are ready. Killing any one of them loses no acknowledged message."
        return """
            \(state)

            \(rows.joined())
            Web console:    \(self.console)
            Logs:           \(self.directory)/*.log
            Admin commands: \(ProgramName.current) members --node \(self.directory)/n1.sock


            """
    }

    func json() throws(DemoError) -> String {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        do {
            return String(decoding: try encoder.encode(self), as: UTF8.self)
        } catch {
            throw DemoError("cannot encode the addresses: \(error)")
        }
    }

    /// The environment variables for `-- COMMAND`. Their names avoid the prefix `DUNLIN_`, which is for settings.
    func variables() throws(DemoError) -> [String: String] {
        [
            "MQTT_HOST": self.nodes[0].host,
            "MQTT_PORT": "\(self.nodes[0].port)",
            "MQTT_SERVERS": self.nodes.map(\.server).joined(separator: ","),
            "DEMO_PIDS": self.nodes.map { "\($0.pid)" }.joined(separator: ","),
            "DEMO_JSON": try self.json(),
            // With this setting, admin commands find the demo's nodes and no others.
            "DUNLIN_CONTROL_SOCKET": self.directory + "/",
        ]
    }
}
