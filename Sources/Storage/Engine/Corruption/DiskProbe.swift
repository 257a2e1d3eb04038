import DunlinFiles

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Distinguishes a fault in one file, which a repair removes, from a failing disk, on which a repair would discard
/// intact data.
package enum DiskProbe {
    /// Whether a new file can be written, synced and read. A full disk counts as working. This blocks.
    package static func succeeds(in directory: String) -> Bool {
        let path: String = "\(directory)/\(SQLiteStorage.fileName).probe"
        let file: CInt = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard file >= 0 else { return WriteObstacle(errno) == .full }
        defer {
            close(file)
            unlink(path)
        }
        do throws(SystemCallError) {
            try DurableFile.writeAll([1] as [UInt8], to: file, at: 0)
            try DurableFile.sync(file)
        } catch {
            return WriteObstacle(error.code) == .full
        }
        BlockReader.evict(file)
        var byte: UInt8 = 0
        return pread(file, &byte, 1, 0) == 1 && byte == 1
    }
}
