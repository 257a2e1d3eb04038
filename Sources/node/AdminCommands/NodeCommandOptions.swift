package import ArgumentParser
package import DunlinControl
package import NIOCore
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

/// The options shared by all commands that send requests to a running node.
package struct NodeCommandOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "Name, address or control socket path of the local node to contact. Required if several nodes run on this host.",
            valueName: "addr"
        )
    )
    package var node: String?

    @Flag(help: "Print JSON.")
    var json = false

    package init() {}

    /// Sends a request to the node, and prints the reason if it fails.
    ///
    /// - Throws: the exit status 1.
    package func send<Request: ControlRequest>(
        _ request: Request,
        within timeout: TimeAmount = .seconds(10)
    ) throws -> Request.Response {
        // If the node exits meanwhile, report an error instead of being killed by SIGPIPE.
        signal(SIGPIPE, SIG_IGN)
        do throws(ControlFailure) {
            return try NodeFinder(wanted: self.node).find().send(request, within: timeout)
        } catch {
            try Self.fail("\(error)")
        }
    }

    /// Prints a response as text or JSON.
    package func show(_ response: some Encodable, text: @autoclosure () -> String) throws {
        guard self.json else { return Output.write(text(), to: STDOUT_FILENO) }
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.prettyPrinted, .sortedKeys, .withoutEscapingSlashes]
        let text = String(decoding: try encoder.encode(response), as: UTF8.self)
        Output.write(text.escapedJSON + "\n", to: STDOUT_FILENO)
    }

    package static func fail(_ reason: String) throws -> Never {
        Output.write("Error: \(reason.hasSuffix("\n") ? String(reason.dropLast()) : reason)\n", to: STDERR_FILENO)
        throw ExitCode.failure
    }
}
