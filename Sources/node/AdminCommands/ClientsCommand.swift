import ArgumentParser
import DunlinControl
import LocalBroker
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node clients`: lists a node's connected clients and offline sessions.
struct ClientsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "clients",
        abstract: "List a node's connected clients and offline sessions."
    )

    @Option(
        help: ArgumentHelp(
            "Show only client IDs that contain this text. With * or ?, it is a pattern that must match the whole ID.",
            valueName: "text"
        )
    )
    var search: String?

    @Option(help: "Show only clients in this state.")
    var state: ClientsRequest.State?

    @Flag(help: "Show only subscribers that would miss messages in a failover.")
    var unprotected: Bool = false

    @Option(help: ArgumentHelp("Maximum number of clients to list.", valueName: "count"))
    var limit = ClientsRequest.limitDefault

    @Option(help: ArgumentHelp("Pagination cursor: the `next` value from the previous page.", valueName: "next"))
    var after: String?

    @OptionGroup var options: NodeCommandOptions

    func validate() throws {
        let limits = ClientsRequest.limits
        guard limits.contains(self.limit) else {
            throw ValidationError("'--limit' must be from \(limits.lowerBound) to \(limits.upperBound)")
        }
        guard self.search?.utf8.count ?? 0 <= ClientsRequest.searchBytesMax else {
            throw ValidationError("'--search' must be at most \(ClientsRequest.searchBytesMax) bytes")
        }
        guard self.after.map({ ClientsRequest.identifier(ofCursor: $0) != nil }) ?? true else {
            throw ValidationError("'--after' must be the 'next' value from the previous page")
        }
    }

    func run() throws {
        var request = ClientsRequest(search: self.search, state: self.state, limit: self.limit, after: self.after)
        if self.unprotected { request.failover = .messages }
        let response = try self.options.send(request, within: .seconds(60))
        try self.options.show(response, text: response.table)
        if !self.options.json, response.items.isEmpty {
            let hint: String =
                "This node has no such clients. In a cluster, ask the other nodes or use the web console.\n"
            Output.write(hint, to: STDERR_FILENO)
        }
        guard !self.options.json, let next = response.next else { return }
        // This goes to standard error, so that the user sees that the table is incomplete even if it goes into a pipe.
        Output.write("There are more clients; use --after \(next) for the next page.\n", to: STDERR_FILENO)
    }
}

extension ClientsRequest.State: ExpressibleByArgument {
    /// Also accepts "away" for offline clients.
    init?(argument: String) {
        self.init(rawValue: argument == "away" ? Self.disconnected.rawValue : argument)
    }
}
