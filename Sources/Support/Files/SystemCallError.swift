#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The failure of a system call. It does not name the file; the caller adds that.
package struct SystemCallError: Error, Equatable, CustomStringConvertible {
    /// The value of `errno` after the call.
    package let code: CInt

    package init(code: CInt) {
        self.code = code
    }

    /// The error of the call that has just failed on this thread.
    package static var last: SystemCallError { SystemCallError(code: errno) }

    package var description: String { String(cString: strerror(self.code)) }
}
