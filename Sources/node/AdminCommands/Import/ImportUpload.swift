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

/// The options shared by the commands that import messages.
struct ImportOptions: ParsableArguments {
    private static let fileBytesMax: Int = 2 << 30

    @Flag(help: "Check the file and print the counts without changing anything.")
    var dryRun: Bool = false

    @OptionGroup var node: NodeCommandOptions

    /// - Throws: the exit status 1, after printing why the file cannot be read or parsed.
    static func read<Content>(_ file: String, _ parse: ([UInt8]) throws -> Content) throws -> Content {
        do {
            return try parse(PathAccess.read(file == "-" ? "/dev/stdin" : file, bytesMax: Self.fileBytesMax))
        } catch {
            let name: String = file == "-" ? "standard input" : file.escaped
            try NodeCommandOptions.fail(
                "cannot import \(name): \(plainDescription(of: error).escaped); nothing was changed"
            )
        }
    }
}

/// Sends retained messages and sessions to a node in batches, and reports the progress and the result.
struct ImportUpload {
    private struct Report: Encodable {
        var counts: ImportRequest.Response
        var notes: [String]
        var isDryRun: Bool

        private enum CodingKeys: String, CodingKey {
            case notes
            case isDryRun = "dry_run"
        }

        func encode(to encoder: any Encoder) throws {
            try self.counts.encode(to: encoder)
            var container: KeyedEncodingContainer<CodingKeys> = encoder.container(keyedBy: CodingKeys.self)
            try container.encode(self.notes, forKey: .notes)
            try container.encode(self.isDryRun, forKey: .isDryRun)
        }
    }

    private let options: ImportOptions
    private let isAuthoritative: Bool
    /// The total number of messages and sessions. `sent` counts those in the batches already sent, and `pending` those
    /// in `batch`.
    private let total: Int
    private var sent: Int = 0
    private var pending: Int = 0
    private var batch = ByteBuffer()
    private var scratch = ByteBuffer()
    private(set) var counts = ImportRequest.Response()
    private var client: ControlClient?
    private var nextProgress: NIODeadline = .now() + .seconds(1)

    init(_ options: ImportOptions, total: Int, isAuthoritative: Bool = false) {
        self.isAuthoritative = isAuthoritative
        self.options = options
        self.total = total
        // If the node exits during the import, report the progress instead of exiting too.
        signal(SIGPIPE, SIG_IGN)
    }

    /// Adds a retained message, or a whole session.
    mutating func add(count: Int, _ encode: (inout ByteBuffer) throws -> Void) throws {
        self.scratch.clear()
        try encode(&self.scratch)
        if self.batch.readableBytes + self.scratch.readableBytes > ImportRequest.partBytes { try self.flush() }
        self.batch.writeImmutableBuffer(self.scratch)
        self.pending += count
    }

    /// Sends the current batch, and returns when the node has stored it.
    mutating func flush() throws {
        let number = UInt64.random(in: 0..<(1 << 53))
        var offset: Int = 0
        do throws(ControlFailure) {
            if self.client == nil { self.client = try NodeFinder(wanted: self.options.node.node).find() }
            repeat {
                let part: [UInt8] =
                    self.batch.readBytes(length: min(self.batch.readableBytes, ImportRequest.partBytes)) ?? []
                let isLast: Bool = self.batch.readableBytes == 0
                var request = ImportRequest(
                    batch: number,
                    offset: offset,
                    bytes: part,
                    isLast: isLast,
                    isDryRun: self.options.dryRun
                )
                request.isAuthoritative = self.isAuthoritative
                if let response = try self.client?.send(request, within: .seconds(120)) { self.counts.add(response) }
                offset += part.count
            } while self.batch.readableBytes > 0
        } catch {
            let advice: String =
                self.client == nil ? "" : "\nThe import stopped at \(self.percentage). Repeat it to continue."
            try NodeCommandOptions.fail("\(error)\(advice)")
        }
        self.batch.clear()
        self.sent += exchange(&self.pending, with: 0)
        guard .now() >= self.nextProgress, self.sent < self.total else { return }
        self.nextProgress = .now() + .seconds(2)
        Output.write("\(self.options.dryRun ? "Checked" : "Imported") \(self.percentage)\n", to: STDERR_FILENO)
    }

    private var percentage: String { "\(self.sent * 100 / max(1, self.total)) %" }

    /// Sends the rest and prints the counts.
    ///
    /// - Throws: the exit status 1 if the node has refused anything.
    mutating func finish(notes: [String], hasSessions: Bool) throws {
        try self.flush()
        let counts: ImportRequest.Response = self.counts
        var rows: [[String]] = [
            ["", self.options.dryRun ? "to import" : "imported", "already present"],
            ["retained messages", "\(counts.retained)", "\(counts.existingRetained)"],
        ]
        if hasSessions {
            rows += [
                ["sessions", "\(counts.sessions)", "\(counts.existingSessions)"],
                ["subscriptions", "\(counts.subscriptions)", "-"], ["queued messages", "\(counts.messages)", "-"],
            ]
        }
        let lines: [String] =
            notes + (self.options.dryRun && !self.isAuthoritative ? ["This was a dry run. Nothing was changed."] : [])
        try self.options.node.show(
            Report(counts: counts, notes: notes, isDryRun: self.options.dryRun),
            text: TextTable.render(rows) + (lines.isEmpty ? "" : "\n") + lines.map { "\($0)\n" }.joined()
        )
        guard counts.refused > 0 else { return }
        let more: Int = counts.refused - counts.reasons.count
        let reasons: [String] = counts.reasons.map { "  \($0.escaped)\n" } + (more > 0 ? ["  and \(more) more\n"] : [])
        try NodeCommandOptions.fail(
            "the node refused\n\(reasons.joined())Correct these entries, or raise any limit named here, and repeat the import."
        )
    }
}
