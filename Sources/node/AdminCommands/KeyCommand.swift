import ArgumentParser
import Dunlin
import DunlinControl
import Gossip
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node key`: manages the cluster's encryption keys.
struct KeyCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "key",
        abstract: "Generate, list and rotate cluster encryption keys.",
        subcommands: [Generate.self, Derive.self, List.self, Add.self, Use.self, Remove.self]
    )

    /// `node key generate`: prints a new key.
    struct Generate: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "generate",
            abstract: "Print a new base64-encoded 32-byte key for --cluster-key-file or --cluster-secret."
        )

        func run() {
            Output.write(KeyRing.Key.random().base64 + "\n", to: STDOUT_FILENO)
        }
    }

    /// `node key derive`: prints the key of a cluster secret, so that nodes can move to a key file one at a time.
    struct Derive: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "derive",
            abstract: "Read a cluster secret from standard input and print its key for --cluster-key-file."
        )

        private static let secretBytesMax: Int = 1024 * 1024

        /// Collects unexpected arguments, because the parser's own error for them would print the secret.
        @Argument(help: .private)
        var misplaced: [String] = []

        func validate() throws {
            guard self.misplaced.isEmpty || self.misplaced == ["-"] else {
                throw ValidationError("pass the secret on standard input, not as an argument")
            }
        }

        func run() throws {
            let text: String
            do {
                text =
                    try isatty(STDIN_FILENO) == 1
                    ? PasswordPrompt.prompt("Cluster secret: ")
                    : TextFile.readLine(descriptor: STDIN_FILENO, bytesMax: Self.secretBytesMax)
            } catch {
                try NodeCommandOptions.fail("standard input: \(error)")
            }
            if let problem: String = ClusterSecret.problem(text) {
                try NodeCommandOptions.fail("the secret \(problem)")
            }
            Output.write(ClusterSecret(text).deriveKey().base64 + "\n", to: STDOUT_FILENO)
        }
    }

    /// `node key list`: which members have which keys.
    struct List: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list",
            abstract: "List the fingerprints of the keys on all members."
        )

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            let response = try self.options.send(KeyRequest(action: .list), within: KeyCommand.timeout)
            try self.options.show(response, text: response.table)
            try KeyCommand.report(response)
        }
    }

    /// `node key add`.
    struct Add: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "add",
            abstract: "Install a key on all members (rotation step 1)."
        )

        @Argument(help: "The key in base64, or - to read it from standard input.")
        var key: String

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            try KeyCommand.change(.add, key: self.key, options: self.options)
        }
    }

    /// `node key use`.
    struct Use: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "use",
            abstract: "Make an installed key the primary key, used for encryption (rotation step 2)."
        )

        @Argument(help: "The key in base64, its fingerprint, or - to read either from standard input.")
        var key: String

        @Flag(help: "Continue even if members without the key would be cut off.")
        var force = false

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            try KeyCommand.change(.use, key: self.key, isForced: self.force, options: self.options)
        }
    }

    /// `node key remove`.
    struct Remove: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove",
            abstract: "Remove an unused key from all members (rotation step 3)."
        )

        @Argument(help: "The key in base64, its fingerprint, or - to read either from standard input.")
        var key: String

        @Flag(help: "Continue even if members that encrypt with the key would be cut off.")
        var force = false

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            try KeyCommand.change(.remove, key: self.key, isForced: self.force, options: self.options)
        }
    }

    /// The request timeout, which allows for two queries to all members and for writing their key files.
    private static let timeout = TimeAmount.seconds(60)
    private static let keyBytesMax = 1024

    private static func change(
        _ action: KeyRequest.Action,
        key: String,
        isForced: Bool = false,
        options: NodeCommandOptions
    ) throws {
        let text = try key == "-" ? Self.readKey() : key
        let request = KeyRequest(action: action, key: text, isForced: isForced)
        let response = try options.send(request, within: Self.timeout)
        try options.show(response, text: response.summary(action))
        try Self.report(response)
    }

    /// Reads the first line of standard input. On the command line other users could see the key.
    private static func readKey() throws -> String {
        do throws(TextFile.Failure) {
            let line = try TextFile.readLine(descriptor: STDIN_FILENO, bytesMax: Self.keyBytesMax)
            return String(line.drop { $0.isWhitespace }.prefix { !$0.isWhitespace })
        } catch {
            try NodeCommandOptions.fail("standard input: \(error)")
        }
    }

    /// - Throws: the exit status 1 if a member failed.
    private static func report(_ response: KeyRequest.Response) throws {
        Output.write(response.messages.map { "\($0)\n" }.joined(), to: STDERR_FILENO)
        guard response.isComplete else { throw ExitCode.failure }
    }
}
