#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Advisory locks on open files and directories. Closing the descriptor releases the lock, as does the process's exit.
package enum FileLock {
    package enum Mode: Sendable {
        case shared, exclusive
    }

    /// Acquires an exclusive lock, blocking until it is available.
    package static func acquire(_ descriptor: CInt) throws(SystemCallError) {
        while flock(descriptor, LOCK_EX) != 0 {
            guard errno == EINTR else { throw SystemCallError.last }
        }
    }

    /// Acquires a lock without waiting.
    ///
    /// - Throws: an error with the code `EWOULDBLOCK` if a conflicting lock is held.
    package static func acquireNow(_ descriptor: CInt, mode: Mode) throws(SystemCallError) {
        let operation: CInt = mode == .shared ? LOCK_SH : LOCK_EX
        guard flock(descriptor, operation | LOCK_NB) == 0 else { throw SystemCallError.last }
    }
}
