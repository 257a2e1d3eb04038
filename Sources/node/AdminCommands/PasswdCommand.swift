import ArgumentParser
import Dunlin
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node passwd`: changes a password file.
struct PasswdCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "passwd",
        abstract: "Add, update or delete a user in a password file.",
        discussion: """
            Prompts for the password on a terminal; otherwise reads the first line of standard input. A new file is \
            readable only by its owner and, in a setgid directory, by its group. An existing file is replaced \
            atomically and keeps its permissions. Running nodes reload the file automatically.
            """
    )

    @Argument(help: "The password file.")
    var file: String

    @Argument(help: "The user name.")
    var user: String

    @Option(
        help: "PBKDF2 iterations (minimum 4096). Lower values make logins faster and stolen hashes easier to crack."
    )
    var iterations = PasswordHash.defaultIterations

    @Flag(help: "Delete the user.")
    var delete = false

    func validate() throws {
        let range = PasswordHash.iterationsRange
        guard range.contains(self.iterations) else {
            throw ValidationError("'--iterations' must be from \(range.lowerBound) to \(range.upperBound)")
        }
    }

    func run() throws {
        do {
            if self.delete {
                try self.replace { file in
                    guard let new = file.removing(user: self.user) else { throw PasswdError.noSuchUser(self.user) }
                    return new
                }
            } else {
                // Check the file and the name before anybody types a password.
                let placeholder = PasswordHash.make(password: "", iterations: 0)
                _ = try PathAccess(to: self.file).perform(self.read).setting(user: self.user, hash: placeholder)
                let password = try PasswordPrompt.read(user: self.user)
                let hash = PasswordHash.make(password: password, iterations: self.iterations)
                try self.replace { try $0.setting(user: self.user, hash: hash) }
            }
        } catch let error as AccessFileError {
            try Self.fail("\(self.file): \(error)")
        } catch let error as TextFile.Failure {
            try Self.fail("\(self.file): \(error)")
        } catch let error as PasswdError {
            try Self.fail("\(self.file): \(error)")
        }
    }

    /// Rereads and changes the file under a lock, because another process may have changed it since the first read.
    private func replace(_ change: (PasswordFile) throws -> PasswordFile) throws {
        try PathAccess(to: self.file).perform {
            try AtomicFile.withLock(self.file) {
                try AtomicFile.replace(self.file, with: try change(self.read()).description)
            }
        }
    }

    /// Reads the file; an empty one if it does not exist.
    private func read() throws -> PasswordFile {
        guard access(self.file, F_OK) == 0 || errno != ENOENT else {
            if self.delete { throw TextFile.Failure.last }
            return PasswordFile()
        }
        return try PasswordFile(TextFile.read(self.file, bytesMax: Self.bytesMax))
    }

    private static let bytesMax = 64 * 1024 * 1024

    private static func fail(_ reason: String) throws -> Never {
        Output.write("Error: \(reason)\n", to: STDERR_FILENO)
        throw ExitCode.failure
    }
}

/// Why the command failed.
enum PasswdError: Error, CustomStringConvertible {
    case noSuchUser(String)
    case noPassword
    case mismatch

    /// A sentence that says what is wrong.
    var description: String {
        switch self {
        case .noSuchUser(let user): "user \(user) not found"
        case .noPassword: "no password was given"
        case .mismatch: "the passwords do not match; nothing was changed"
        }
    }
}
