/// Bounds on local changes. Revocations and merges are exempt, so a full directory still converges and locks users out.
package struct DirectoryLimits: Sendable {
    /// The longest string that MQTT can carry.
    static let textBytesMax: Int = 65_535
    static let reasonBytesMax: Int = 1024
    static let hashBytesMax: Int = 1024
    static let banSecondsMax: Int64 = Int64(UInt32.max)

    /// The maximum number of users, and separately of roles. Deleted users and roles do not count.
    package var recordsMax: Int
    /// The maximum encoded size of one version. The record's history is not counted, because a record would otherwise
    /// eventually become read-only.
    package var recordBytesMax: Int

    package init(recordsMax: Int = 100_000, recordBytesMax: Int = 256 * 1024) {
        self.recordsMax = recordsMax
        self.recordBytesMax = recordBytesMax
    }
}
