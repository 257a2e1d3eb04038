import ArgumentParser
import DunlinClientCommands
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

extension Settings {
    /// The settings that this process was started with.
    static func ofThisProcess() throws -> Settings { try Invocation.ofThisProcess().settings() }

    /// Prints all errors, if there are any.
    ///
    /// - Throws: the exit status 64.
    func requireNoProblems() throws {
        guard !self.problems.isEmpty else { return }
        Output.write(abridged(self.problems).map { "Error: \($0)\n" }.joined(), to: STDERR_FILENO)
        throw ExitCode.validationFailure
    }
}
