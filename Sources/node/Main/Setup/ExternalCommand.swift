import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Runs other programs, without a shell.
enum ExternalCommand {
    /// The path of this executable.
    static var ownPath: String {
        // Without /proc, the only known path is the name with which the program was started.
        (try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/exe")) ?? CommandLine.arguments[0]
    }

    static func isInstalled(_ name: String) -> Bool {
        let path: String = (ProcessInfo.processInfo.environment["PATH"] ?? "") + ":/usr/sbin:/usr/local/sbin"
        return path.split(separator: ":").contains { access("\($0)/\(name)", X_OK) == 0 }
    }

    /// Runs a program without Dunlin's environment variables, and returns whether it succeeded. Only its standard error
    /// is shown.
    static func succeeds(_ words: [String]) -> Bool {
        let variables: [String] = ProcessInfo.processInfo.environment.map { "\($0)=\($1)" }
        // The system call needs arrays of C strings, which are freed when it has returned.
        let arguments: [UnsafeMutablePointer<CChar>?] = words.map { strdup($0) } + [nil]
        let environment: [UnsafeMutablePointer<CChar>?] =
            variables.filter { !$0.hasPrefix("DUNLIN_") }.map { strdup($0) } + [nil]
        defer { for pointer in arguments + environment { free(pointer) } }
        #if canImport(Glibc)
        var actions = posix_spawn_file_actions_t()
        #else
        var actions: posix_spawn_file_actions_t?
        #endif
        posix_spawn_file_actions_init(&actions)
        defer { posix_spawn_file_actions_destroy(&actions) }
        posix_spawn_file_actions_addopen(&actions, STDOUT_FILENO, "/dev/null", O_WRONLY, 0)
        var (process, status): (pid_t, CInt) = (0, 0)
        guard posix_spawnp(&process, words[0], &actions, nil, arguments, environment) == 0 else { return false }
        while waitpid(process, &status, 0) < 0 {
            guard errno == EINTR else { return false }
        }
        return status == 0
    }
}
