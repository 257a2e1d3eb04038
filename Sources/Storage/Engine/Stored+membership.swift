/// The names of the settings that tie a data directory to its cluster.
extension Stored.Setting {
    package static let directoryIDName: String = "data-id"
    /// A backup has the ID under this name instead, so that each restore gets a new one.
    package static let directoryOriginName: String = "data-origin"
    /// A backup omits them, because they describe the other members' data as it was at the time.
    package static let memberRecordsName: String = "member-records"
}
