import DunlinFiles
import Gossip
import Support
import Synchronization

/// The file with the cluster keys. The keys in use are always those that were last read from it.
final class ClusterKeyFile: Sendable {
    let path: String
    /// Prevents a change to the file while its keys are being read and applied.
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

    /// Reads the keys at startup. An invalid file prevents the start.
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

    /// Changes the keys in the file and preserves its format. The file is replaced atomically.
    ///
    /// - Returns: the keys in the changed file.
    /// - Throws: an error that omits the file's directory, because it is sent to other nodes.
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
        var keyRing = try KeyRing(text: old)
        let before = keyRing
        try keyRing.apply(operation)
        if keyRing != before { try AtomicFile.replace(self.path, with: keyRing.text(inTheFormOf: old)) }
        return keyRing
    }

    /// Whether the file is world-readable.
    var isOpenToEveryone: Bool {
        // This is only for a warning, so ignore files without permissions, such as pipes.
        (FileFacts(AtomicFile.resolved(self.path))?.mode ?? 0) & 0o004 != 0
    }
}
