/// How many bytes of a data volume are available to a node, and how many of those are in use.
package struct VolumeUse: Hashable, Sendable {
    /// Keeps calculations with a peer's values from overflowing.
    private static let bytesMax: Int = Int.max / 16

    package let capacity: Int
    package let used: Int

    package init(capacity: Int, used: Int) {
        self.capacity = min(max(capacity, 0), Self.bytesMax)
        self.used = min(max(used, 0), Self.bytesMax)
    }
}
