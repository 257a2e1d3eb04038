/// One node's replica of the cluster's users, roles and bans. This type performs no I/O. Times are Unix milliseconds.
///
/// Any node may change any record. Concurrent changes leave several versions (see `VersionSet`), and access requires
/// every version to allow it. Records are spread over 256 buckets, which are the unit of comparison between nodes and
/// of copy-on-write, so a snapshot is cheap.
package struct Directory: Sendable, CustomStringConvertible {
    package static let bucketCount: Int = 256

    let limits: DirectoryLimits
    private(set) var buckets: [[DirectoryKey: DirectoryRecord]] = Array(repeating: [:], count: Directory.bucketCount)
    private(set) var index: DirectoryIndex = DirectoryIndex()
    /// The XOR of the record digests in each bucket.
    package private(set) var digests: [UInt64] = Array(repeating: 0, count: Directory.bucketCount)
    /// The XOR of all record digests.
    package private(set) var digest: UInt64 = 0
    /// The number of records, including tombstones and expired bans.
    package private(set) var recordCount: Int = 0

    package init(limits: DirectoryLimits = DirectoryLimits()) {
        self.limits = limits
    }

    package var isEmpty: Bool { self.recordCount == 0 }
    package var userCount: Int { self.index.userCount }
    /// Whether the directory has ever held a user, even one that has since been deleted.
    package var hasHeldUsers: Bool { self.index.hasHeldUsers }
    package var roleCount: Int { self.index.roleCount }
    package var description: String { "Directory(records: \(self.recordCount))" }

    package func record(for key: DirectoryKey) -> DirectoryRecord? { self.buckets[Int(key.bucket)][key] }

    /// The records of a bucket, sorted by key.
    package func records(inBucket bucket: UInt8) -> [DirectoryRecord] {
        self.buckets[Int(bucket)].values.sorted { $0.key < $1.key }
    }

    /// Whether the record exists or was deleted.
    package func hasHeld(_ key: DirectoryKey) -> Bool { self.record(for: key) != nil }

    /// Whether merging the record would change nothing.
    package func includes(_ record: DirectoryRecord) -> Bool {
        guard let own = self.record(for: record.key) else { return false }
        return own.merged(with: record) == own
    }

    /// The buckets that differ from a peer's; all of them if the list is malformed.
    package func differingBuckets(from digests: [UInt64]) -> [UInt8] {
        (UInt8.min...UInt8.max).filter {
            digests.count != Self.bucketCount || digests[Int($0)] != self.digests[Int($0)]
        }
    }

    /// Makes a local change, either completely or not at all.
    ///
    /// - Returns: the keys of the records that were written.
    @discardableResult
    package mutating func apply(
        _ change: DirectoryChange,
        now: Int64,
        using generator: inout some RandomNumberGenerator
    ) throws(DirectoryRefusal) -> [DirectoryKey] {
        let writes: [DirectoryPlanner.Write] = try DirectoryPlanner(directory: self, now: now).writes(for: change)
        for write in writes {
            var versions: VersionSet = self.versions(of: write.key)
            versions.replace(with: write.contents, using: &generator)
            if case .deleteUser = change {
                versions.deletionStamp = max(now, min(versions.deletionStamp, Int64.max - 1) + 1)
            }
            self.store(DirectoryRecord(key: write.key, versions: versions))
        }
        return writes.map { $0.key }
    }

    /// Merges records from a peer or from storage.
    ///
    /// - Returns: the keys of the records that changed.
    @discardableResult
    package mutating func merge(_ records: [DirectoryRecord]) -> [DirectoryKey] {
        var changed: [DirectoryKey] = []
        for record in records {
            let own: DirectoryRecord? = self.record(for: record.key)
            let merged: DirectoryRecord = own?.merged(with: record) ?? record
            guard merged != own else { continue }
            self.store(merged)
            changed.append(record.key)
        }
        return changed
    }

    func versions(of key: DirectoryKey) -> VersionSet { self.record(for: key)?.versions ?? VersionSet() }

    private mutating func store(_ record: DirectoryRecord) {
        let bucket: Int = Int(record.key.bucket)
        let old: DirectoryRecord? = self.buckets[bucket].updateValue(record, forKey: record.key)
        let difference: UInt64 = record.digest ^ (old?.digest ?? 0)
        self.digests[bucket] ^= difference
        self.digest ^= difference
        if old == nil { self.recordCount += 1 }
        self.index.update(record.key, from: old?.versions, to: record.versions)
    }
}
