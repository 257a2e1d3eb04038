#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The steps of a write that survives a power loss. All of them block, so do not call them on an event loop.
///
/// A file's content is durable after the file is synced, and its name after its directory is synced. `AtomicFile`
/// combines these steps to replace a whole file.
package enum DurableFile {
    /// Writes all bytes, continuing after partial and interrupted writes.
    ///
    /// - Parameter offset: the position in the file; nil to write at the descriptor's position and advance it.
    package static func writeAll(
        _ bytes: some Collection<UInt8>,
        to descriptor: CInt,
        at offset: Int? = nil
    ) throws(SystemCallError) {
        // The system call needs a pointer, which does not outlive the closure.
        let result: Result<Void, SystemCallError>? = bytes.withContiguousStorageIfAvailable { buffer in
            Self.writeBuffer(buffer, to: descriptor, at: offset)
        }
        guard let result else { return try Self.writeAll([UInt8](bytes), to: descriptor, at: offset) }
        try result.get()
    }

    private static func writeBuffer(
        _ buffer: UnsafeBufferPointer<UInt8>,
        to descriptor: CInt,
        at offset: Int?
    ) -> Result<Void, SystemCallError> {
        guard let base: UnsafePointer<UInt8> = buffer.baseAddress else { return .success(()) }
        var written: Int = 0
        while written < buffer.count {
            let next: UnsafePointer<UInt8> = base + written
            let remaining: Int = buffer.count - written
            let count: Int
            if let offset {
                count = pwrite(descriptor, next, remaining, off_t(offset + written))
            } else {
                count = write(descriptor, next, remaining)
            }
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return .failure(SystemCallError.last) }
            written += count
        }
        return .success(())
    }

    /// Waits until an open file or directory is on the disk.
    package static func sync(_ descriptor: CInt) throws(SystemCallError) {
        #if canImport(Darwin)
        // On Darwin, `fsync` leaves data in the drive's cache. It is the fallback if `F_FULLFSYNC` is unsupported.
        if fcntl(descriptor, F_FULLFSYNC) != -1 { return }
        guard errno == ENOTSUP || errno == ENOTTY || errno == EINVAL else { throw SystemCallError.last }
        #endif
        guard fsync(descriptor) == 0 else { throw SystemCallError.last }
    }

    /// Waits until the entries of a directory are on the disk.
    package static func syncDirectory(_ path: String) throws(SystemCallError) {
        let descriptor: CInt = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard descriptor >= 0 else { throw SystemCallError.last }
        defer { close(descriptor) }
        try Self.sync(descriptor)
    }

    /// Syncs a directory and ignores failure: it may not be readable, and some file systems cannot sync directories.
    package static func syncDirectoryIfPossible(_ path: String) {
        try? Self.syncDirectory(path)
    }

    /// Renames a file or directory atomically, replacing any file at `target`. Sync the directory afterwards.
    package static func move(_ path: String, to target: String) throws(SystemCallError) {
        guard rename(path, target) == 0 else { throw SystemCallError.last }
    }
}
