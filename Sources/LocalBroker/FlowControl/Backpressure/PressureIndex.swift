import Protocol

/// Matches topics against pressured filters. It is a trie, because thousands of abandoned sessions can be full.
struct PressureIndex: Sendable {
    private struct Edge: Hashable {
        var parent: Int
        var levelHash: UInt64
    }

    private static let separator: UInt8 = UInt8(ascii: "/")
    private static let wildcardHash: UInt64 = Self.hash([UInt8(ascii: "+")])

    private var children: [Edge: Int] = [:]
    /// The filters that end at each node, or continue there with `#`.
    private var nodes: [[PressuredFilter]] = [[]]

    init(_ filters: Set<PressuredFilter> = []) {
        for entry in filters where entry.condition != .busyGroup {
            var node: Int = 0
            for level in entry.filter.split(separator: Self.separator, omittingEmptySubsequences: false)
            where level != [UInt8(ascii: "#")] {
                let edge = Edge(parent: node, levelHash: Self.hash(level))
                node = self.children[edge] ?? self.nodes.count
                self.children[edge] = node
                if node == self.nodes.count { self.nodes.append([]) }
            }
            self.nodes[node].append(entry)
        }
    }

    /// - Parameter topic: read in place, without a copy.
    func has(_ condition: PressuredFilter.Condition, topic: UnsafeRawBufferPointer) -> Bool {
        var pending: [(node: Int, start: Int)] = [(0, 0)]
        while let (node, start) = pending.popLast() {
            for entry in self.nodes[node] where entry.condition == condition {
                if entry.filter.withUnsafeBytes({ TopicFilter.matches(filter: $0, topic: topic) }) { return true }
            }
            guard start <= topic.count else { continue }
            let end: Int = topic[start...].firstIndex(of: Self.separator) ?? topic.count
            for hash in [StableHash.hash(UnsafeRawBufferPointer(rebasing: topic[start..<end])), Self.wildcardHash] {
                if let child = self.children[Edge(parent: node, levelHash: hash)] { pending.append((child, end + 1)) }
            }
        }
        return false
    }

    private static func hash(_ level: ArraySlice<UInt8>) -> UInt64 {
        // The pointer does not leave the closure.
        level.withUnsafeBytes { StableHash.hash($0) }
    }
}
