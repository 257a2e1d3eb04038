/// Compares two valid topic filters (without `$share/…`) as sets of topics. `covers` and `overlaps` read the filters in
/// place and do not allocate, because a client may subscribe to thousands of filters at once.
///
/// As in MQTT, a wildcard in the first level matches no topic that begins with `$`, and `a/#` matches `a`.
package enum FilterRelation {
    /// Whether `outer` matches every topic that `inner` matches.
    package static func covers(_ outer: UnsafeRawBufferPointer, _ inner: UnsafeRawBufferPointer) -> Bool {
        // `+/#` matches every topic that `#` does, but `a/+/#` does not cover `a/#`, which also matches `a`.
        if Self.isHash(inner), outer.count == 3, outer[0] == Self.plus, outer[1] == Self.slash, outer[2] == Self.hash {
            return true
        }
        var (mine, other) = (Levels(outer), Levels(inner))
        while true {
            guard let left = mine.next() else { return other.next() == nil }
            let right = other.next()
            if Self.isHash(left) { return !mine.isFirst || !Self.isDollar(inner) }
            guard let right, !Self.isHash(right) else { return false }
            if Self.isPlus(left) {
                if mine.isFirst, Self.isDollar(right) { return false }
            } else if !Self.equals(left, right) {
                return false
            }
        }
    }

    /// Whether some topic matches both.
    package static func overlaps(_ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer) -> Bool {
        Self.intersect(left, right) { _ in }
    }

    /// The filter that matches exactly the topics that both match; nil if there are none.
    package static func intersection(_ left: [UInt8], _ right: [UInt8]) -> [UInt8]? {
        var result: [UInt8] = []
        // Each level is copied before the closures return.
        let overlaps: Bool = left.withUnsafeBytes { left in
            right.withUnsafeBytes { right in
                Self.intersect(left, right) { level in
                    result.append(contentsOf: level)
                    result.append(Self.slash)
                }
            }
        }
        return overlaps ? Array(result.dropLast()) : nil
    }

    /// Passes each level of the intersection to `emit`, and returns whether the intersection matches any topic.
    private static func intersect(
        _ left: UnsafeRawBufferPointer,
        _ right: UnsafeRawBufferPointer,
        emit: (UnsafeRawBufferPointer) -> Void
    ) -> Bool {
        // [MQTT-4.7.2-1]
        guard Self.isDollar(left) == Self.isDollar(right) else { return false }
        var (lefts, permissions) = (Levels(left), Levels(right))
        var length: Int = -1
        var (mine, other) = (lefts.next(), permissions.next())
        while true {
            // After one filter reaches `#`, that level is matched against all remaining levels of the other filter.
            let isMineOpen: Bool = mine.map(Self.isHash) ?? false
            let isOtherOpen: Bool = other.map(Self.isHash) ?? false
            guard let first = mine, let second = other else {
                // A single empty level is not a topic. [MQTT-4.7.3-1]
                return length > 0 && (mine == nil || isMineOpen) && (other == nil || isOtherOpen)
            }
            let isMineWider: Bool = isMineOpen || Self.isPlus(first) && !isOtherOpen
            guard isMineWider || isOtherOpen || Self.isPlus(second) || Self.equals(first, second) else { return false }
            let level: UnsafeRawBufferPointer = isMineWider ? second : first
            emit(level)
            length += level.count + 1
            if isMineOpen, isOtherOpen { return true }
            if !isMineOpen { mine = lefts.next() }
            if !isOtherOpen { other = permissions.next() }
        }
    }

    /// Walks over the levels of a filter.
    private struct Levels {
        private let filter: UnsafeRawBufferPointer
        private var at = 0
        private var count = 0

        init(_ filter: UnsafeRawBufferPointer) {
            self.filter = filter
        }

        /// Whether the level that `next` last returned is the filter's first level.
        var isFirst: Bool { self.count == 1 }

        /// A valid filter has at least one level, and one after each slash.
        mutating func next() -> UnsafeRawBufferPointer? {
            guard self.at <= self.filter.count else { return nil }
            var end = self.at
            while end < self.filter.count, self.filter[end] != FilterRelation.slash { end += 1 }
            let level = UnsafeRawBufferPointer(rebasing: self.filter[self.at..<end])
            self.at = end + 1
            self.count += 1
            return level
        }
    }

    private static let slash = UInt8(ascii: "/")
    private static let plus = UInt8(ascii: "+")
    private static let hash = UInt8(ascii: "#")

    private static func equals(_ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer) -> Bool {
        guard left.count == right.count else { return false }
        for index in 0..<left.count where left[index] != right[index] { return false }
        return true
    }

    private static func isHash(_ level: UnsafeRawBufferPointer) -> Bool { level.count == 1 && level[0] == Self.hash }
    private static func isPlus(_ level: UnsafeRawBufferPointer) -> Bool { level.count == 1 && level[0] == Self.plus }
    private static func isDollar(_ level: UnsafeRawBufferPointer) -> Bool {
        level.count > 0 && level[0] == UInt8(ascii: "$")
    }
}
