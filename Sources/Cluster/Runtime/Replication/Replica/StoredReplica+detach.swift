import DunlinClusterCore
import LocalBroker
import Logging
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

extension StoredReplica {
    /// Assigns a previously promoted replica to a fictitious primary, so that it can be promoted again while its real
    /// primary is running. This is needed because the replica may hold the only copy of messages that it accepted while
    /// promoted. The storage must be closed.
    ///
    /// - Parameters:
    ///   - root: the folder of all replicas; nil if they are in memory.
    ///   - keepsWills: whether the replica keeps its wills. The primary may have discarded its own, relying on a
    ///     promotion that did not finish.
    /// - Returns: the detached replica; nil after an error, which is logged.
    func detached(in root: String?, keepsWills: Bool = false, _ logger: Logger) async -> StoredReplica? {
        var header: ReplicaHeader = self.header
        header.primary = PromotedReplica.name(
            of: header.process,
            at: "\(header.position.generation) \(header.position.batch)"
        )
        do {
            var storage: any Storage = self.storage
            var directory: String?
            if let old = self.directory, let folder = ReplicaGenerations(of: header.primary, in: root).directory {
                let new: String = "\(folder)/\(header.epoch)-\(header.position.generation)"
                try FileManager.default.createDirectory(
                    atPath: folder,
                    withIntermediateDirectories: true,
                    attributes: [.posixPermissions: 0o700 as UInt]
                )
                if old != new { try FileManager.default.moveItem(atPath: old, toPath: new) }
                Self.syncPath(to: new)
                storage = try await SQLiteStorage.open(directory: new)
                directory = new
            }
            // Delete the wills unless they are to be kept, because the node that now has the sessions is responsible
            // for them.
            while !keepsWills, case let wills = try await storage.read(.wills, after: nil, limit: 1_000), !wills.isEmpty
            {
                try await storage.write(wills.map { .delete($0.key) }, isDurable: false)
            }
            try await storage.write([.put(.setting(header.setting))], isDurable: true)
            return try await StoredReplica(storage: storage, directory: directory)
        } catch {
            logger.error(
                "cannot reopen a promoted replica; messages that only it holds are unavailable; check the disk and restart",
                metadata: ["owner": "\(self.header.primary)", "reason": "\(plainDescription(of: error))"]
            )
            return nil
        }
    }
}
