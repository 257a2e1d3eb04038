/// Elements in an order that the caller keeps: a list of leaves with up to 128 elements each, found by binary search.
///
/// A change costs one search and moves the elements of at most one leaf; once in 64 times the list of leaves moves too,
/// which has about 100 kB with a million elements. Two levels suffice, as a broker has millions of them, not billions.
struct SortedList<Element> {
    /// A place in the order; valid until the next change.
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

    /// The first place whose element does not come before the sought one.
    func lowerBound(_ precedes: (Element) -> Bool) -> Position {
        // New elements mostly belong at the end.
        if self.leaves.last?.last.map(precedes) != false { return Position(leaf: self.leaves.count, offset: 0) }
        let leaf = Self.partition(0..<self.leaves.count) { precedes(self.leaves[$0][self.leaves[$0].count - 1]) }
        return Position(
            leaf: leaf,
            offset: Self.partition(0..<self.leaves[leaf].count) { precedes(self.leaves[leaf][$0]) }
        )
    }

    /// The first number in the range for which `precedes` is false. It must be true for all before and for none after.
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

    /// Puts an element in the place of the one at the position, which must not be the end.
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
        // If elements come in order, leave full leaves behind, not half-full ones.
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

    /// Few elements that are left of many must not keep the room of all.
    private mutating func joinWithNextIfSmall(_ leaf: Int) {
        guard leaf >= 0, leaf + 1 < self.leaves.count,
            self.leaves[leaf].count + self.leaves[leaf + 1].count <= Self.leafCountMax / 2
        else { return }
        self.leaves[leaf].append(contentsOf: self.leaves[leaf + 1])
        self.leaves.remove(at: leaf + 1)
    }
}

extension SortedList: Sendable where Element: Sendable {}
