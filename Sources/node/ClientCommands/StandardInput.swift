import ArgumentParser
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

enum StandardInput {
    /// Blocks until more input has arrived.
    ///
    /// - Returns: an empty buffer at the end of the input.
    static func read() throws(ValidationError) -> ByteBuffer {
        var bytes = ByteBuffer()
        var code: Int32 = EINTR
        while code == EINTR {
            bytes.writeWithUnsafeMutableBytes(minimumWritableBytes: 64 * 1024) {
                // The pointer does not leave the closure.
                let count: Int = Platform.read(STDIN_FILENO, $0.baseAddress, $0.count)
                code = count < 0 ? errno : 0
                return max(0, count)
            }
        }
        guard code == 0 else { throw ValidationError("cannot read standard input: \(String(cString: strerror(code)))") }
        return bytes
    }
}
