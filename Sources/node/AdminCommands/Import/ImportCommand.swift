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
            Reads the files of mosquitto 1.4 to 2.1. It replaces only imported data that no client has used, so it can be \
            repeated. Stop mosquitto first, and import before the clients connect. On a single host, use "init --from".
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

    @Option(
        help: ArgumentHelp(
            "Give the backlog of mosquitto's bridge with this local client ID to the named bridge. Repeatable.",
            valueName: "id=name"
        )
    )
    var bridge: [String] = []

    @OptionGroup var upload: ImportOptions

    func validate() throws {
        guard self.bridge.allSatisfy({ $0.contains("=") }) else {
            throw ValidationError("'--bridge' needs a local client ID and a bridge's name, such as local.edge=hq")
        }
    }

    func run() throws {
        try self.run(
            ImportOptions.read(self.file) { try MosquittoDatabase(ByteBuffer(bytes: $0)) },
            isAuthoritative: false
        )
    }

    func run(_ database: MosquittoDatabase, isAuthoritative: Bool) throws {
        let now: UInt64 = TimeText.now
        let content: MosquittoContent = try self.content(of: database, now: now)
        let queued: Int = content.sessions.reduce(0) { $0 + $1.deliveries.count }
        let total: Int = content.retained.count + content.sessions.count + queued
        var upload = ImportUpload(self.upload, total: total, isAuthoritative: isAuthoritative)
        for session in content.sessions {
            var head: ImportedSession = session.head
            if !session.isBridge, !session.isOnOpenListener {
                head.userName = head.userName ?? self.userName(of: head.clientID)
            }
            try upload.add(count: 1 + session.deliveries.count) { buffer in
                try ImportBatch.append(head, to: &buffer)
                for delivery in session.deliveries { try ImportBatch.append(content.resolve(delivery), to: &buffer) }
            }
        }
        // Retained messages are imported last, so that a bridge forwards them after its backlog, which can have older
        // values.
        for offset in content.retained {
            let item = RetainedItem(message: try content.message(at: offset), time: now)
            try upload.add(count: 1) { try ImportBatch.append(item, to: &$0) }
        }
        try upload.flush()
        var notes: [String] = content.notes
        if case let left = queued - upload.counts.messages, left > 0 {
            notes.append(
                "Skipped \(counted(left, "queued message")) of sessions that were already present or were refused."
            )
        }
        try upload.finish(notes: notes, hasSessions: true)
        guard !content.strandedBacklogs.isEmpty else { return }
        try NodeCommandOptions.fail(
            """
            no bridge takes over the skipped backlog; configure one, name it with --bridge ID=NAME and repeat the \
            command, or run mosquitto until it has caught up
            """
        )
    }

    private func content(of database: MosquittoDatabase, now: UInt64) throws -> MosquittoContent {
        let node: SessionsRequest.Response = try self.upload.node.send(SessionsRequest())
        var target = ImportTarget(portsWithoutAuthentication: node.portsWithoutAuthentication, bridges: node.bridges)
        for pair in self.bridge {
            guard let sign: String.Index = pair.lastIndex(of: "=") else { continue }
            target.bridgeNames[String(pair[..<sign])] = String(pair[sign...].dropFirst())
        }
        let content: MosquittoContent
        do {
            content = try MosquittoContent(database, nowSeconds: Int64(now / 1_000), target: target)
        } catch {
            try NodeCommandOptions.fail("cannot import \(self.file.escaped): \(error); nothing was changed")
        }
        if !content.hasUserNames, content.sessions.contains(where: { !$0.isBridge }), self.sessionUser == nil,
            node.authenticatesClients
        {
            try NodeCommandOptions.fail(
                """
                this file is from a mosquitto that does not record users, and a client resumes only a session of its own user; \
                add --session-user with the clients' user name, %c for their client IDs, or '' if they are anonymous
                """
            )
        }
        return content
    }

    private func userName(of clientID: String) -> String? {
        guard let pattern: String = self.sessionUser, !pattern.isEmpty else { return nil }
        let parts: [Substring] = pattern.split(separator: "%", omittingEmptySubsequences: false)
        return parts[0] + parts.dropFirst().map { $0.hasPrefix("c") ? clientID + $0.dropFirst() : "%\($0)" }.joined()
    }
}
