#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

extension UnsafeRawBufferPointer {
    /// Like `elementsEqual`, which compares one byte at a time.
    func hasSameBytes(as other: UnsafeRawBufferPointer) -> Bool {
        guard self.count == other.count else { return false }
        guard let left: UnsafeRawPointer = self.baseAddress, let right: UnsafeRawPointer = other.baseAddress else {
            return true
        }
        // Both buffers have `count` bytes.
        return memcmp(left, right, self.count) == 0
    }
}
