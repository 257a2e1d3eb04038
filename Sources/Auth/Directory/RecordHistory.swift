/// Facts about a record's past, read with a single decoding.
package struct RecordHistory: Sendable {
    package let name: String
    package let isDeleted: Bool
    /// See `DirectoryAccount.deletionStamp`.
    package let deletionStamp: Int64
    /// The lowest identifier of any current or replaced version.
    package let lowestIdentifier: UInt128

    package init(_ record: DirectoryRecord) {
        let versions: VersionSet = record.versions
        self.name = record.key.name
        self.isDeleted = versions.isDeleted
        self.deletionStamp = versions.deletionStamp
        self.lowestIdentifier = min(versions.current.first?.id ?? UInt128.max, versions.replaced.first ?? UInt128.max)
    }
}
