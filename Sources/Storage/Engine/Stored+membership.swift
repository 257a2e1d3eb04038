/// The names of the settings that tie a data directory to its cluster.
extension Stored.Setting {
    package static let directoryIDName: String = "data-id"
    /// The setting in which a backup stores the original directory's ID, so that each restore gets a new ID.
    package static let directoryOriginName: String = "data-origin"
    /// The setting that describes the other members' data. A backup omits it, because it would be outdated after a
    /// restore.
    package static let memberRecordsName: String = "member-records"
}
