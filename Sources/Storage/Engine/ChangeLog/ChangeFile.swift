import DunlinFiles

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The open file of a change log. It is closed with its last reference.
final class ChangeFile: Sendable {
    static let name: String = "dunlin.changes"
    private static let pageBytes: Int = 4096

    let descriptor: CInt

    private init(descriptor: CInt) {
        self.descriptor = descriptor
    }

    deinit {
        close(self.descriptor)
    }

    /// Creates the file and makes its name durable. Existing content is kept.
    static func create(in directory: String) throws(SystemCallError) -> ChangeFile {
        let path: String = Self.path(in: directory)
        let descriptor: CInt = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw SystemCallError.last }
        let file: ChangeFile = ChangeFile(descriptor: descriptor)
        do throws(SystemCallError) {
            try DurableFile.syncDirectory(directory)
        } catch {
            // EINVAL comes from file systems that cannot sync directories.
            if error.code != EINVAL { throw error }
        }
        return file
    }

    static func path(in directory: String) -> String { directory + "/" + Self.name }

    /// - Returns: nil if there is no file. Single blocks that cannot be read are replaced by zeros.
    static func contents(in directory: String) throws(SystemCallError) -> [UInt8]? {
        guard let file: BlockReader = try BlockReader.open(Self.path(in: directory)) else { return nil }
        var bytes: [UInt8] = []
        var isDiskWorking: Bool = false
        for offset in stride(from: 0, to: min(file.size, ChangeLogPolicy.capacityMax), by: BlockReader.blockBytes) {
            let block: [UInt8]? = file.block(at: offset)
            if block == nil, !isDiskWorking {
                guard DiskProbe.succeeds(in: directory) else { throw SystemCallError(code: EIO) }
                isDiskWorking = true
            }
            bytes += block ?? BlockReader.zeros
        }
        return bytes
    }

    /// Removes the file and ignores errors. A leftover file is harmless, because its generation matches no database.
    static func remove(in directory: String) {
        _ = unlink(Self.path(in: directory))
    }

    func write(_ bytes: [UInt8], at offset: Int) throws(SystemCallError) {
        try DurableFile.writeAll(bytes, to: self.descriptor, at: offset)
    }

    /// Unlike `fallocate`, writing zeros leaves no file system metadata for later syncs to update.
    func zero(_ range: Range<Int>) throws(SystemCallError) {
        // After a larger write, Linux may cache the file in larger units, which every append would dirty in full.
        let page: [UInt8] = [UInt8](repeating: 0, count: Self.pageBytes)
        for offset in stride(from: range.lowerBound, to: range.upperBound, by: Self.pageBytes) {
            try DurableFile.writeAll(page.prefix(range.upperBound - offset), to: self.descriptor, at: offset)
        }
    }

    func sync() throws(SystemCallError) {
        #if os(Linux)
        guard fdatasync(self.descriptor) == 0 else { throw SystemCallError.last }
        #else
        try DurableFile.sync(self.descriptor)
        #endif
    }
}
