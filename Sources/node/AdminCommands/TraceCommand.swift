import ArgumentParser
import DunlinControl
import Support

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

/// `node trace`: prints the packets exchanged between a client and its node.
struct TraceCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "trace",
        abstract: "Print the packets that a client sends and receives, on any node.",
        discussion: """
            Runs until Ctrl-C. Each line shows the UTC time, the direction (> from the client, < to the client) and the \
            packet. If the client is offline, waits for it to connect. --json prints one JSON object per line.
            """
    )

    /// How often the node is asked.
    private static let pauseMicroseconds: UInt32 = 250_000

    @Argument(help: ArgumentHelp("The client identifier.", valueName: "client"))
    var id: String

    @Option(help: ArgumentHelp("Exit after this many packets.", valueName: "packets"))
    var count: Int?

    @OptionGroup var options: NodeCommandOptions

    func run() throws {
        // The first request starts the trace.
        let start = try self.options.send(ClusterTraceRequest(id: self.id))
        var next = start.next
        for warning in start.warnings { Output.write("\(warning), and is not being traced.\n", to: STDERR_FILENO) }
        if start.isConnected == false {
            Output.write("\(self.id.logged) is not connected; waiting for it to connect.\n", to: STDERR_FILENO)
        }
        var left = self.count ?? .max
        while left > 0 {
            let part = try self.options.send(ClusterTraceRequest(id: self.id, after: next))
            next = part.next
            for item in part.items.prefix(left) { Output.write(try self.text(item) + "\n", to: STDOUT_FILENO) }
            left -= min(left, part.items.count)
            if part.missed > 0 {
                Output.write("\(part.missed) packets omitted; the packet rate is too high.\n", to: STDERR_FILENO)
            }
            if left > 0 { usleep(Self.pauseMicroseconds) }
        }
    }

    private func text(_ item: TraceRequest.Item) throws -> String {
        guard self.options.json else { return item.line }
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        return String(decoding: try encoder.encode(item), as: UTF8.self).escapedJSON
    }
}
