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

/// `node trace`: what goes to and fro between a client and its node.
struct TraceCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "trace",
        abstract: "Print the packets between a client and a running node, until Ctrl-C.",
        discussion: """
            Each line has the time in UTC, > from the client or < to it, and the packet. A client that is not connected is \
            waited for. --json prints a line of JSON for each packet.
            """
    )

    /// How often the node is asked.
    private static let pauseMicroseconds: UInt32 = 250_000

    @Argument(help: ArgumentHelp("The client identifier.", valueName: "client"))
    var id: String

    @Option(help: ArgumentHelp("End after so many packets.", valueName: "packets"))
    var count: Int?

    @OptionGroup var options: NodeCommandOptions

    func run() throws {
        // The first question begins the trace.
        var next = try self.options.ask(TraceQuestion(id: self.id)).next
        let found = try self.options.ask(ClientQuestion(id: self.id)).client
        if found?.state != .connected {
            Output.write("\(self.id.logged) is not connected to this node: waiting for it.\n", to: STDERR_FILENO)
        }
        var left = self.count ?? .max
        while left > 0 {
            let part = try self.options.ask(TraceQuestion(id: self.id, after: next))
            next = part.next
            for item in part.items.prefix(left) { Output.write(try self.text(item) + "\n", to: STDOUT_FILENO) }
            left -= min(left, part.items.count)
            if part.missed > 0 {
                Output.write("\(part.missed) packets are not shown: there are too many.\n", to: STDERR_FILENO)
            }
            if left > 0 { usleep(Self.pauseMicroseconds) }
        }
    }

    private func text(_ item: TraceQuestion.Item) throws -> String {
        guard self.options.json else { return item.line }
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        return String(decoding: try encoder.encode(item), as: UTF8.self).escapedJSON
    }
}
