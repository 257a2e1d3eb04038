#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Why a readable directory cannot be written at present. The cause may disappear while the node runs.
enum WriteObstacle: Error, Equatable {
    /// The file system is full, or the user's quota is used up.
    case full
    /// The system or an administrator has made the file system read-only.
    case readOnly

    /// The space that SQLite needs next to a database before it can store anything.
    private static let bytes = 128 * 1024

    /// Returns nil unless the `errno` value indicates a full or read-only file system.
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

    /// How the operator can remove the obstacle before starting a node.
    var remedy: String {
        switch self {
        case .full: "free up disk space"
        case .readOnly: "remount it read-write"
        }
    }

    /// Attempts a write, which is the only reliable test: the user's quota may be exhausted although the file system
    /// has free space.
    static func find(in directory: String) -> WriteObstacle? {
        let path = "\(directory)/\(SQLiteStorage.fileName).room"
        let file = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0o600)
        guard file >= 0 else { return WriteObstacle(errno) }
        defer {
            close(file)
            unlink(path)
        }
        let bytes = [UInt8](repeating: 0, count: Self.bytes)
        let count = write(file, bytes, bytes.count)
        // A short write means that the rest did not fit.
        return count < 0 ? WriteObstacle(errno) : count < bytes.count ? .full : nil
    }
}
