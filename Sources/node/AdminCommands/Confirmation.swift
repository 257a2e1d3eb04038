import ArgumentParser
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Asks before a command deletes messages.
struct Confirmation: ParsableArguments {
    @Flag(help: "Do not ask for confirmation.")
    var yes: Bool = false

    /// - Throws: the exit status 1 unless the user agrees.
    func require(_ request: String) throws {
        guard !self.yes else { return }
        guard isatty(STDIN_FILENO) == 1 else {
            try NodeCommandOptions.fail("this command deletes messages; add --yes to confirm")
        }
        Output.write("\(request) [y/N] ", to: STDERR_FILENO)
        guard ["y", "yes"].contains(readLine()?.lowercased()) else {
            try NodeCommandOptions.fail("nothing was deleted")
        }
    }
}
