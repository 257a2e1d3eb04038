/// The time at which one version of a retained entry expires. It does not keep the entry in memory.
///
/// The entry may have been replaced since, so check its stamp before acting on the deadline.
struct RetainedDeadline: Comparable, Sendable {
    /// Milliseconds of the broker's clock.
    var deadline: UInt64
    var slot: UInt32
    var stamp: HybridTimestamp

    /// Among equal deadlines, the older entry comes first.
    static func < (left: RetainedDeadline, right: RetainedDeadline) -> Bool {
        if left.deadline != right.deadline { return left.deadline < right.deadline }
        if left.stamp != right.stamp { return left.stamp < right.stamp }
        return left.slot < right.slot
    }
}
