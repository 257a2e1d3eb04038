import DunlinFiles
import Gossip
import Support
import Synchronization

/// The file with the keys of the gossip ring. The keys in force are always those that were last read from it.
final class ClusterKeyFile: Sendable {
    let path: String
    /// Held while the file is read and put in force, or changed, so that these do not interfere.
    private let access = Mutex(())

    private static let bytesMax = 64 * 1024

    init(path: String) {
        self.path = path
    }

    /// - Throws: an error that says what is wrong, and never contains text of the file.
    func read() throws -> KeyRing {
        try KeyRing(text: self.text())
    }

    private func text() throws -> String { try TextFile.read(self.path, bytesMax: Self.bytesMax) }

    /// Reads the keys for a start, which fails if they are wrong.
    func readAtStart() throws(ClusterNodeError) -> KeyRing {
        do {
            return try self.read()
        } catch {
            throw ClusterNodeError(.cannotSecure, "\(self.path) cannot be used: \(error)")
        }
    }

    /// Reads the file and passes the keys on.
    func read(_ use: (KeyRing) throws -> Void) throws {
        try self.access.withLock { _ in try use(self.read()) }
    }

    /// Changes the keys in the file and keeps its form. The file is replaced in one step or not at all.
    ///
    /// - Returns: the keys in the file after that.
    /// - Throws: an error that names the file without its folder, as other nodes are told.
    func change(_ operation: KeyOperation) throws -> KeyRing {
        try self.access.withLock { _ in
            do {
                var changed: KeyRing?
                // Other nodes of this host may use the same file.
                try AtomicFile.withLock(self.path) { changed = try self.replace(operation) }
                guard let changed else { throw KeyRingError.noKeys }
                return changed
            } catch let error as TextFile.Failure {
                let name = self.path.split(separator: "/").last ?? ""
                throw KeyRefusal("cannot update the key file \(name): \(error)")
            }
        }
    }

    private func replace(_ operation: KeyOperation) throws -> KeyRing {
        let old = try self.text()
        var ring = try KeyRing(text: old)
        let before = ring
        try ring.apply(operation)
        if ring != before { try AtomicFile.replace(self.path, with: ring.text(inTheFormOf: old)) }
        return ring
    }

    /// Whether other users of this host, who need not, can read the file.
    var isOpenToEveryone: Bool {
        // This is only for a warning, so ignore files without permissions, such as pipes.
        (FileFacts(self.path)?.mode ?? 0) & 0o004 != 0
    }
}
