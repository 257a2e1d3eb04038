import DunlinClientCommands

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

/// Ways to end the process without the cooperation of its other threads.
enum ProcessExit {
    /// The open file descriptors, except the standard streams, because those may be sockets of a service manager.
    private static var descriptors: [CInt] {
        let names: [String] = (try? FileManager.default.contentsOfDirectory(atPath: "/dev/fd")) ?? []
        return names.compactMap { CInt($0) }.filter { $0 > STDERR_FILENO }
    }

    /// Disconnects peers and clients. On exit, the kernel would close the sockets only once no thread is blocked on the
    /// disk.
    static func closeSockets() {
        // Other threads still use the descriptors, so each socket is replaced with /dev/null instead of being closed.
        let null: CInt = open("/dev/null", O_RDWR)
        for descriptor in Self.descriptors {
            var type: CInt = 0
            var size = socklen_t(MemoryLayout<CInt>.size)
            if getsockopt(descriptor, SOL_SOCKET, SO_TYPE, &type, &size) == 0 { dup2(null, descriptor) }
        }
    }

    /// Replaces the process by a new run of the program, which works without a service manager. Returns if that fails.
    static func restart() {
        guard let path: String = try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/exe"),
            let words: [[UInt8]] = try? ProcessArguments.readBytes()
        else { return }
        // NIO does not set this flag, and the new process must bind the same ports.
        for descriptor in Self.descriptors { _ = fcntl(descriptor, F_SETFD, FD_CLOEXEC) }
        // The new process inherits this thread's signal mask.
        var signals = sigset_t()
        sigemptyset(&signals)
        pthread_sigmask(SIG_SETMASK, &signals, nil)
        // `execv` needs C strings. They are not freed, because the process ends either way.
        let name: [UInt8] = Array((CommandLine.arguments.first ?? path).utf8)
        let arguments: [UnsafeMutablePointer<CChar>?] = ([name] + words).map { (word: [UInt8]) in
            strdup(word.map { CChar(truncatingIfNeeded: $0) } + [0])
        }
        execv(path, arguments + [nil])
    }
}
