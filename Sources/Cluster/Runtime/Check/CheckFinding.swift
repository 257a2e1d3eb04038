package import DunlinClusterCore

/// A fault that a check of the cluster has found.
package enum CheckFinding: Hashable, Sendable {
    /// A key mismatch prevents the asking node from joining its cluster.
    case rejected(String)
    /// A member has failed and has not been forgotten.
    case dead(String)
    /// A member did not respond.
    case unresponsive(String)
    /// A member could not be asked, as the asking node has no link to it.
    case unlinked(String, reason: String?)
    /// A node has a member in its cluster that the asking node does not know.
    case unknownMember(String, knownBy: String)
    /// A node does not know of a member that responded.
    case unknown(String, at: String)
    /// A node has a member's table, but from a different boot epoch of that member.
    case otherEpoch(of: String, at: String, epoch: UInt64)
    /// A replica of a subscription table differs from the original, or lags behind it.
    case table(of: String, at: String, replica: TableState, own: TableState)
    /// Two nodes have different retained messages.
    case retained(at: String, count: UInt64, buckets: Int, other: String, otherCount: UInt64)
    /// Two wall clocks differ. The lead is in milliseconds, and negative for a clock that is behind.
    case clock(of: String, lead: Int64, other: String)
    case linkDown(from: String, to: String, reason: String)
    /// A node should have a replica, and none is complete.
    case withoutReplica(String)
    /// A node has `count` fewer in-sync replicas than configured.
    case missingReplicas(String, count: UInt64)
    /// A node's in-sync replicas span fewer zones than they could.
    case missingZones(String)
    /// A node holds messages for unreachable nodes' persistent sessions only in its memory.
    case unsafeBacklog(String, messages: UInt64)
}
