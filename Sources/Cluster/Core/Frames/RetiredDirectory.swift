/// A data directory that was replaced or forgotten, and must not bring its contents back into the cluster.
package struct RetiredDirectory: Codable, Hashable, Sendable {
    package var id: UInt64
    /// The boot epoch of the last process that used the directory. If that process is still running, it was only
    /// partitioned and its data is current.
    package var epoch: UInt64
}
