import Support

extension BrokerStorage {
    /// Loads the stored users, roles and bans, and returns their keys.
    ///
    /// - Throws: `BrokerError` if a record cannot be read. Skipping it could undo a revocation.
    func loadDirectory(into shared: SharedDirectory) async throws -> [DirectoryKey] {
        guard self.hasDirectory else { return [] }
        var records: [DirectoryRecord] = []
        var invalidName: String?
        try await self.forEach(.settings) { (value: StoredValue) in
            guard case .setting(let setting) = value, setting.isDirectoryRecord else { return }
            do {
                records.append(try DirectoryRecord(settingValue: setting.value))
            } catch {
                invalidName = setting.name
            }
        }
        if let invalidName {
            throw BrokerError.cannotStore(
                reason: """
                    the stored record '\(invalidName.logged)' is corrupt or from a newer release; use that release \
                    or restore a backup
                    """
            )
        }
        return shared.update { $0.merge(records) }
    }
}

extension Stored.Setting {
    var isDirectoryRecord: Bool { self.name.utf8.starts(with: DirectoryKey.settingPrefix.utf8) }
}

extension Broker {
    /// Writes up to this size, such as revocations, may use the disk reserve.
    private static let directoryReserveBytesMax: Int = 64 * 1024

    /// The Unix time in milliseconds, by which bans expire.
    package var directoryClock: Int64 { Int64(clamping: self.shared.wallClock()) }

    /// Stores records in one transaction that survives a power loss, regardless of the sync setting.
    ///
    /// - Throws: the storage's error. The caller must repeat the write.
    @concurrent
    package func storeDirectoryRecords(_ records: [DirectoryRecord]) async throws {
        guard let writer: StorageWriter = self.storage?.host.writer else {
            throw StorageError.failed(reason: "the node has no storage")
        }
        var rows: [Stored.Setting] = records.map { Stored.Setting(name: $0.key.settingName, value: $0.settingValue) }
        let bytes: Int = rows.reduce(0) { $0 + SpaceEstimate.row($1.name.utf8.count + $1.value.utf8.count) }
        guard bytes <= Self.directoryReserveBytesMax || writer.space?.fits(bytes: bytes) != false else {
            throw StorageError.full(reason: "the disk has no space for \(rows.count) directory records")
        }
        // In key order, each database page is written once.
        rows.sort { $0.name < $1.name }
        let changes: [StorageChange] = rows.map { .put(.setting($0)) }
        try await withCheckedThrowingContinuation { (continuation: CheckedContinuation<Void, any Error>) in
            writer.separateWrites.add(SeparateWrites.Request(changes: changes, continuation: continuation))
            writer.wake()
        }
    }
}
