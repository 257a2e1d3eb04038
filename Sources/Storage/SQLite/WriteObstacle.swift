#if canImport(Glibc)
import Glibc
#elseif canImport(Musl)
import Musl
#elseif canImport(Darwin)
import Darwin
#endif

/// Why nothing can be written to a readable directory at present. It may go away without a change to the node.
enum WriteObstacle: Error, Equatable {
    /// The file system is full, or the user's quota is used up.
    case full
    /// The system or an administrator has made the file system read-only.
    case readOnly

    /// The room that SQLite needs beside a database before anything is stored.
    private static let bytes = 128 * 1024

    /// Nil if the error has another reason.
    init?(_ number: CInt) {
        switch number {
        case ENOSPC, EDQUOT: self = .full
        case EROFS: self = .readOnly
        default: return nil
        }
    }

    var text: String {
        switch self {
        case .full: "the file system is full"
        case .readOnly: "the file system is read-only"
        }
    }

    /// What to do about it before starting a node.
    var remedy: String {
        switch self {
        case .full: "free up disk space"
        case .readOnly: "remount it read-write"
        }
    }

    /// Tries to write, as nothing else tells for sure: the user's quota may be used up although the file system has
    /// room.
    static func find(in directory: String) -> WriteObstacle? {
        let path = "\(directory)/\(SQLiteStorage.fileName).room"
        let file = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0o640)
        guard file >= 0 else { return WriteObstacle(errno) }
        defer {
            close(file)
            unlink(path)
        }
        let bytes = [UInt8](repeating: 0, count: Self.bytes)
        let count = write(file, bytes, bytes.count)
        // If only a part fits, that part is written.
        return count < 0 ? WriteObstacle(errno) : count < bytes.count ? .full : nil
    }
}
