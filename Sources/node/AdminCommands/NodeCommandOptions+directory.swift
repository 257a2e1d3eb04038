import ArgumentParser
import Dunlin
import DunlinControl
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The requests of `node user`, `node role` and `node ban`.
extension NodeCommandOptions {
    private struct ChangeResult: Encodable {
        let node: String
        let pending: [String]
    }

    private struct ListResult<Item: Encodable>: Encodable {
        let node: String
        let items: [Item]
    }

    static let changeHelp: String = """
        Run these commands on any node. Exit status: 0 if every member has stored and applied the change, 1 if it was \
        refused, 2 if it is in effect on this node but still pending on other members.
        """

    /// Who makes a change, for the node's log.
    static var author: String { "command line (\(Self.account))" }
    static var account: String { "uid \(getuid())" }

    /// - Throws: the exit status 1 if the change is refused.
    func apply(_ change: DirectoryChange, isDryRun: Bool = false) throws -> DirectoryChangeRequest.Response {
        let request = DirectoryChangeRequest(change: change, author: Self.author, isDryRun: isDryRun)
        let response: DirectoryChangeRequest.Response = try self.send(request, within: DirectoryChangeRequest.timeout)
        if let refusal: DirectoryRefusal = response.refusal { try Self.fail(refusal.message.escaped) }
        return response
    }

    /// Makes a change and prints the result.
    ///
    /// - Throws: the exit status 1 if the change is refused, and 2 if it is pending.
    func submit(_ change: DirectoryChange, summary: String) throws {
        let response: DirectoryChangeRequest.Response = try self.apply(change)
        let node: String = response.node
        try self.show(ChangeResult(node: node, pending: response.pending), text: "\(summary.escaped)\n")
        if response.pending.contains(node) {
            let warning: String = "\(node) has not yet stored the change and may lose it if restarted; see its log"
            Output.write("Warning: \(warning)\n", to: STDERR_FILENO)
        }
        try Self.finish(pending: response.pending)
    }

    /// Names the members that have not confirmed a change.
    ///
    /// - Throws: the exit status 2 if there are any.
    static func finish(pending: [String]) throws {
        guard !pending.isEmpty else { return }
        let names: String = pending.joined(separator: ", ").escaped
        Output.write(
            "The change is pending on \(names) and is retried automatically; use the check command for details.\n",
            to: STDERR_FILENO
        )
        throw ExitCode(2)
    }

    /// Asks at a terminal whether the messages that are queued for a user may be deleted.
    ///
    /// - Returns: what is deleted with the user, as the end of a sentence.
    func confirmDeletion(ofUser name: String, _ confirmation: Confirmation) throws -> String {
        signal(SIGPIPE, SIG_IGN)
        // Errors are ignored, because a revocation must work even if the sessions cannot be counted.
        let found: UserSessionsRequest.Response? = try? NodeFinder(wanted: self.node).find().send(
            UserSessionsRequest(user: name),
            within: .seconds(10)
        )
        let loss: String = found.flatMap { $0.messages > 0 ? " and \($0.summary)" : nil } ?? ""
        if !loss.isEmpty, isatty(STDIN_FILENO) == 1 { try confirmation.require("Delete user \(name.escaped)\(loss)?") }
        return loss
    }

    func list<Item: DirectoryTableItem>(_: Item.Type) throws {
        let (node, items): (String, [Item]) = try self.items(Item.self)
        try self.show(ListResult(node: node, items: items), text: Item.table(items))
    }

    /// Fetches all pages of a list.
    func items<Item: DirectoryTableItem>(_: Item.Type) throws -> (node: String, all: [Item]) {
        var request: DirectoryListRequest = DirectoryListRequest(
            kind: Item.list,
            limit: DirectoryListRequest.limitMax
        )
        var items: [Item] = []
        var node: String = ""
        repeat {
            let page: DirectoryListRequest.Response = try self.send(request, within: .seconds(60))
            if let refusal: DirectoryRefusal = page.refusal { try Self.fail(refusal.message.escaped) }
            items += Item.items(in: page)
            node = page.node
            request.after = page.next
        } while request.after != nil
        return (node, items)
    }
}
