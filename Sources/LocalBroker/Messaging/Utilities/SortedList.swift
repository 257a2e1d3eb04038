/// A list that the caller keeps sorted, stored as leaves of up to 128 elements and searched by bisection.
///
/// A change costs one search and moves the elements of at most one leaf. One change in 64 also moves the array of
/// leaves, about 100 kB for a million elements. Two levels suffice for millions of elements.
struct SortedList<Element> {
    /// A position in the list, valid until the next change.
    struct Position: Equatable {
        fileprivate var leaf: Int
        fileprivate var offset: Int
    }

    static var leafCountMax: Int { 128 }

    /// No leaf is empty.
    private(set) var leaves: [[Element]] = []

    /// The element at the position; `nil` at the end.
    subscript(position: Position) -> Element? {
        position.leaf < self.leaves.count ? self.leaves[position.leaf][position.offset] : nil
    }

    func position(after position: Position) -> Position {
        if position.offset + 1 < self.leaves[position.leaf].count {
            return Position(leaf: position.leaf, offset: position.offset + 1)
        }
        return Position(leaf: position.leaf + 1, offset: 0)
    }

    /// Skips the elements that fail a test, from `position` on, but at most to the end of the following leaf.
    func position(from position: Position, skippingUntil isWanted: (Element) -> Bool) -> Position {
        let end: Int = min(position.leaf + 2, self.leaves.count)
        for leaf in position.leaf..<max(position.leaf, end) {
            let start: Int = leaf == position.leaf ? position.offset : 0
            if let offset: Int = self.leaves[leaf][start...].firstIndex(where: isWanted) {
                return Position(leaf: leaf, offset: offset)
            }
        }
        return Position(leaf: end, offset: 0)
    }

    /// The first position whose element does not precede the sought one.
    func lowerBound(_ precedes: (Element) -> Bool) -> Position {
        // New elements mostly belong at the end.
        if self.leaves.last?.last.map(precedes) != false { return Position(leaf: self.leaves.count, offset: 0) }
        let leaf = Self.partition(0..<self.leaves.count) { precedes(self.leaves[$0][self.leaves[$0].count - 1]) }
        return Position(
            leaf: leaf,
            offset: Self.partition(0..<self.leaves[leaf].count) { precedes(self.leaves[leaf][$0]) }
        )
    }

    /// The first number in the range for which `precedes` is false. `precedes` must be true for all lower numbers and
    /// false for all higher ones.
    static func partition(_ range: Range<Int>, _ precedes: (Int) -> Bool) -> Int {
        var low = range.lowerBound
        var high = range.upperBound
        while low < high {
            let middle = (low + high) / 2
            if precedes(middle) {
                low = middle + 1
            } else {
                high = middle
            }
        }
        return low
    }

    /// Replaces the element at a position, which must not be the end.
    mutating func replace(at position: Position, with element: Element) {
        self.leaves[position.leaf][position.offset] = element
    }

    /// Inserts before the position.
    mutating func insert(_ element: Element, at position: Position) {
        if position.leaf < self.leaves.count {
            self.leaves[position.leaf].insert(element, at: position.offset)
            self.splitIfLarge(position.leaf)
        } else if self.leaves.isEmpty {
            self.leaves.append([element])
        } else {
            self.leaves[self.leaves.count - 1].append(element)
            self.splitIfLarge(self.leaves.count - 1)
        }
    }

    private mutating func splitIfLarge(_ leaf: Int) {
        guard self.leaves[leaf].count > Self.leafCountMax else {
            return
        }
        // Split the last leaf unevenly, so that elements that are inserted in order produce full leaves.
        let isLast = leaf == self.leaves.count - 1
        let half = isLast ? Self.leafCountMax : Self.leafCountMax / 2
        let upper = [Element](self.leaves[leaf][half...])
        self.leaves[leaf] = [Element](self.leaves[leaf][..<half])
        self.leaves.insert(upper, at: leaf + 1)
    }

    mutating func remove(at position: Position) {
        self.leaves[position.leaf].remove(at: position.offset)
        let count = self.leaves[position.leaf].count
        if count == 0 {
            self.leaves.remove(at: position.leaf)
        } else if count < Self.leafCountMax / 4 {
            self.joinWithNextIfSmall(position.leaf)
            self.joinWithNextIfSmall(position.leaf - 1)
        }
    }

    /// Merges sparse leaves, so that a few remaining elements do not retain the memory of many.
    private mutating func joinWithNextIfSmall(_ leaf: Int) {
        guard leaf >= 0, leaf + 1 < self.leaves.count,
            self.leaves[leaf].count + self.leaves[leaf + 1].count <= Self.leafCountMax / 2
        else { return }
        self.leaves[leaf].append(contentsOf: self.leaves[leaf + 1])
        self.leaves.remove(at: leaf + 1)
    }
}

extension SortedList: Sendable where Element: Sendable {}
