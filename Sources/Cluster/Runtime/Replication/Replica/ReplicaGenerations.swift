import DunlinClusterCore
import LocalBroker
import Logging
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The replicas of one primary: the newest and, while that is being filled, the previous complete one.
struct ReplicaGenerations: Sendable {
    let primary: String
    /// The parent of each replica's directory; nil if they are in memory.
    let directory: String?
    var factory: StoredReplica.StorageFactory?
    private(set) var newest: StoredReplica?
    private(set) var older: StoredReplica?

    /// The directory of an earlier replica that is currently promoted.
    private let promoted: String?

    /// - Parameters:
    ///   - root: the parent of each primary's directory; nil if replicas are in memory.
    ///   - promoted: the directory of a replica that was handed out, if it is still in use.
    init(of primary: String, in root: String?, promoted: String? = nil) {
        self.primary = primary
        self.promoted = promoted
        self.directory = root.map { "\($0)/\(Self.fileName(of: primary))" }
    }

    /// The newest complete replica.
    var complete: StoredReplica? { self.newest?.header.isComplete == true ? self.newest : self.older }

    /// The newest complete replica, or else the one being filled.
    var best: StoredReplica? { self.newest?.header.isComplete == true ? self.newest : self.older ?? self.newest }

    /// - Returns: false if the batch belongs to a replica that has been given up.
    mutating func apply(_ batch: ReplicaReceiver.Batch, epoch: UInt64, shift: Int64 = 0) async throws -> Bool {
        if batch.isFirst { try await self.begin(batch.position.generation, epoch: epoch) }
        guard let header = self.newest?.header, header.epoch == epoch,
            header.position.generation == batch.position.generation
        else { return false }
        // Mutate in place, because a second reference would make each batch copy the replica's dictionaries.
        try await self.newest?.apply(batch, shift: shift)
        guard batch.isLast else { return true }
        // Sync the new replica before the older one is deleted, or a power failure could leave no complete replica.
        if self.older != nil { try await self.newest?.storage.write([], isDurable: true) }
        await self.deleteOlder()
        return true
    }

    /// - Returns: the first difference; nil if there is none, or if no replica is at the comparison's position.
    func difference(from page: ReplicaComparison, epoch: UInt64) async throws -> ReplicaComparison.Difference? {
        guard let replica = self.newest, replica.header.epoch == epoch, replica.header.position == page.position else {
            return nil
        }
        return try await replica.difference(from: page)
    }

    private mutating func begin(_ generation: UInt64, epoch: UInt64) async throws {
        if let newest = self.newest.take() {
            if newest.header.isComplete {
                await self.older?.delete()
                self.older = newest
            } else {
                await newest.delete()
            }
        }
        let position = ReplicaPosition(generation: generation, batch: 0, page: 0)
        let header = ReplicaHeader(primary: self.primary, epoch: epoch, position: position, isComplete: false)
        self.newest = try await StoredReplica(
            header,
            in: self.directory.map { "\($0)/\(epoch)-\(generation)" },
            factory: self.factory
        )
    }

    /// Deletes all but the newest and the promoted replica, including files that could not be opened.
    private mutating func deleteOlder() async {
        await self.older.take()?.delete()
        guard let directory = self.directory else { return }
        let retained = [self.newest?.directory, self.promoted]
        for name in Self.names(in: directory) where !retained.contains("\(directory)/\(name)") {
            try? FileManager.default.removeItem(atPath: "\(directory)/\(name)")
        }
    }

    /// Removes and returns the complete replica, and deletes the other one.
    mutating func detach() async -> StoredReplica? {
        guard let complete = self.complete else { return nil }
        if self.newest?.directory == complete.directory, self.newest?.header == complete.header {
            self.newest = nil
            await self.older.take()?.delete()
        } else {
            self.older = nil
            await self.newest.take()?.delete()
        }
        return complete
    }

    /// Stops updating the newest replica after a failure. If it is the only complete one, it stays until it is
    /// replaced.
    mutating func abandonNewest() async {
        guard var replica: StoredReplica = self.newest.take() else { return }
        guard replica.header.isComplete, self.older == nil else { return await replica.delete() }
        if replica.needsRepair { replica.markRepaired() } else { replica.markStale() }
        self.older = replica
    }

    mutating func deleteAll() async {
        await self.newest.take()?.delete()
        await self.deleteOlder()
        self.removeEmptyFolder()
    }

    func removeEmptyFolder() {
        guard let directory = self.directory, Self.names(in: directory).isEmpty else { return }
        try? FileManager.default.removeItem(atPath: directory)
    }

    func close() async {
        await self.newest?.close()
        await self.older?.close()
    }

    // MARK: Replicas from an earlier process

    /// Opens all replicas in a directory.
    static func find(
        in root: String,
        _ logger: Logger,
        onCorruption: (SQLiteStorage.Corruption) -> Void = { _ in }
    ) async -> [ReplicaGenerations] {
        var replicas: [StoredReplica] = []
        for folder in Self.names(in: root) {
            for name in Self.names(in: "\(root)/\(folder)") {
                let directory = "\(root)/\(folder)/\(name)"
                do {
                    if let replica = try await StoredReplica(in: directory, onCorruption: onCorruption) {
                        replicas.append(replica)
                    } else {
                        try FileManager.default.removeItem(atPath: directory)
                    }
                } catch {
                    logger.warning(
                        "cannot use a stored replica; keeping its files until a new replica replaces it",
                        metadata: ["directory": "\(directory)", "reason": "\(plainDescription(of: error))"]
                    )
                }
            }
        }
        return await Self.group(replicas, in: root, logger)
    }

    /// Groups replicas by primary. A replica that was promoted is detached, so that a later one does not supersede it.
    static func group(_ replicas: [StoredReplica], in root: String?, _ logger: Logger) async -> [ReplicaGenerations] {
        var byPrimary: [String: [StoredReplica]] = [:]
        for replica in replicas {
            var retained: StoredReplica? = replica
            if replica.header.wasPromoted, replicas.count(where: { $0.header.primary == replica.header.primary }) > 1 {
                await replica.close()
                retained = await replica.detached(in: root, logger)
            }
            if let retained { byPrimary[retained.header.primary, default: []].append(retained) }
        }
        var found: [ReplicaGenerations] = []
        for (primary, replicas) in byPrimary.sorted(by: { $0.key < $1.key }) {
            var all: ReplicaGenerations = ReplicaGenerations(of: primary, in: root)
            await all.take(replicas)
            found.append(all)
        }
        return found
    }

    private mutating func take(_ replicas: [StoredReplica]) async {
        let ordered = replicas.sorted {
            ($0.header.epoch, $0.header.position.generation) > ($1.header.epoch, $1.header.position.generation)
        }
        for replica in ordered {
            if self.newest == nil {
                self.newest = replica
            } else if self.newest?.header.isComplete == false, self.older == nil, replica.header.isComplete {
                self.older = replica
            } else {
                await replica.delete()
            }
        }
    }

    private static func names(in directory: String) -> [String] {
        // A missing directory has no entries.
        ((try? FileManager.default.contentsOfDirectory(atPath: directory)) ?? []).sorted()
    }

    /// A file name that is unique to the primary. A node can have any name, even "..".
    static func fileName(of primary: String) -> String {
        var name = ""
        for byte in primary.utf8 {
            switch byte {
            case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "-"),
                UInt8(ascii: "_"):
                name.unicodeScalars.append(Unicode.Scalar(byte))
            case UInt8(ascii: ".") where !name.isEmpty: name += "."
            // Escape upper case too, because some file systems are case-insensitive.
            default: name += "%" + byte.paddedHex()
            }
        }
        guard name.utf8.count > Self.fileNameMax else { return name }
        let hash = Array(primary.utf8).withUnsafeBytes { StableHash.hash($0) }
        return "\(name.prefix(Self.fileNameMax - 17))%\(String(hash, radix: 16))"
    }

    private static let fileNameMax = 200
}
