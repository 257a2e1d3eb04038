import ArgumentParser
import Dunlin
import DunlinControl
import NIOCore
import Support

/// `node import`: copies the content of a `mosquitto.db` into a running node or cluster.
struct ImportCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "import",
        abstract: "Import sessions and retained messages from a mosquitto.db.",
        discussion: """
            Reads the files of mosquitto 1.6 to 2.1. Existing retained messages and sessions are never replaced, so an \
            interrupted import can be repeated. Stop mosquitto first, and import before the clients connect.
            """
    )

    @Argument(help: "The database file, or - for standard input.")
    var file: String

    @Option(
        help: ArgumentHelp(
            "The user for sessions that have none in the file. %c stands for the client ID, and '' for no user.",
            valueName: "name"
        )
    )
    var sessionUser: String?

    @OptionGroup var upload: ImportOptions

    func run() throws {
        let now: UInt64 = TimeText.now
        let content: MosquittoContent = try ImportOptions.read(self.file) {
            try MosquittoContent(MosquittoDatabase(ByteBuffer(bytes: $0)), nowSeconds: Int64(now / 1_000))
        }
        if !content.hasUserNames, !content.sessions.isEmpty, self.sessionUser == nil,
            try self.upload.node.ask(SessionsQuestion()).authenticatesClients
        {
            try NodeCommandOptions.fail(
                """
                this file is from a mosquitto that does not record users, and a client resumes only a session of its own user; \
                add --session-user with the clients' user name, %c for their client IDs, or '' if they are anonymous
                """
            )
        }
        let total: Int = content.sessions.reduce(content.retained.count) { $0 + 1 + $1.deliveries.count }
        var upload = ImportUpload(self.upload, total: total)
        for offset in content.retained {
            let item = RetainedItem(message: try content.message(at: offset), time: now)
            try upload.add(count: 1) { try ImportBatch.append(item, to: &$0) }
        }
        // A batch's retained messages are published before its sessions exist, so these do not receive them again.
        for session in content.sessions {
            var head: ImportedSession = session.head
            head.userName = head.userName ?? self.userName(of: head.clientID)
            try upload.add(count: 1 + session.deliveries.count) { buffer in
                try ImportBatch.append(head, to: &buffer)
                for delivery in session.deliveries { try ImportBatch.append(content.resolve(delivery), to: &buffer) }
            }
        }
        try upload.finish(notes: content.notes, hasSessions: true)
    }

    private func userName(of clientID: String) -> String? {
        guard let pattern: String = self.sessionUser, !pattern.isEmpty else { return nil }
        let parts: [Substring] = pattern.split(separator: "%", omittingEmptySubsequences: false)
        return parts[0] + parts.dropFirst().map { $0.hasPrefix("c") ? clientID + $0.dropFirst() : "%\($0)" }.joined()
    }
}
