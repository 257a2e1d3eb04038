import ArgumentParser
import Dunlin
import DunlinControl
import Support

/// Reads a user's new password. Only its hash leaves this process.
struct UserPasswordOptions: ParsableArguments {
    static let help: String =
        "Prompts for the password on a terminal; otherwise reads the first line of standard input."

    @Option(
        help: ArgumentHelp(
            "PBKDF2 iterations (minimum 4096). Lower values make logins faster and stolen hashes easier to crack. (default: \(PasswordHash.defaultIterations))",
            valueName: "count"
        ),
        transform: Number.count(PasswordHash.iterationsRange)
    )
    var iterations: Int?

    @Flag(help: "Generate a random password and print it. Its logins need much less CPU time.")
    var generate: Bool = false

    func validate() throws {
        guard !self.generate || self.iterations == nil else {
            throw ValidationError("'--iterations' has no effect with '--generate'")
        }
    }

    /// - Throws: the exit status 1, after a message, if there is no node or no password.
    func readHash(for user: String, _ options: NodeCommandOptions) throws -> String {
        // Report a missing node before anybody types a password.
        _ = try options.send(IdentityRequest())
        let password: String
        do {
            password = try PasswordPrompt.read(user: user.escaped)
        } catch {
            try NodeCommandOptions.fail("standard input: \(error)")
        }
        return PasswordHash.make(password: password, iterations: self.iterations ?? PasswordHash.defaultIterations)
            .description
    }
}
