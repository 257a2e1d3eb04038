import Protocol

/// Topic filters in one array, so that a search needs neither allocation nor reference counting.
///
/// A short list is scanned. `buildIndex` sorts a longer one level by level, which makes it a trie that takes no further
/// memory: filters that begin with the same levels are adjacent, and a binary search finds those that continue with a
/// given level. The trie only selects candidates, and the caller's comparison decides, so both kinds of list give the
/// same results.
///
/// Topics and filters are read in place, and no pointer outlives a call.
struct FilterList: Sendable, Equatable {
    /// Which filters a search must not miss.
    enum Relation {
        /// Those that match a topic, or every topic of a filter.
        case covering
        /// Those that have a topic in common with a filter.
        case overlapping
    }

    /// The most filters that are faster to scan than to search.
    fileprivate static let scannedMax: Int = 8

    private var bytes: [UInt8] = []
    private var ends: [Int] = []
    private var isIndexed: Bool = false

    init() {}

    /// Creates an indexed list.
    init(_ filters: some Sequence<[UInt8]>) {
        for filter in filters { self.append(filter) }
        self.buildIndex()
    }

    /// Adds a filter. Searches scan the whole list until the next `buildIndex`.
    mutating func append(_ filter: [UInt8]) {
        self.bytes += filter
        self.ends.append(self.bytes.count)
        self.isIndexed = false
    }

    /// Prepares a long list for searching. A list with an invalid filter is left as it is, because the levels of such a
    /// filter do not tell what it matches.
    ///
    /// - Returns: the former position of each filter; nil if none has moved.
    @discardableResult
    mutating func buildIndex() -> [Int]? {
        guard !self.isIndexed, self.ends.count > Self.scannedMax,
            !self.contains(where: { !TopicFilter.isValid($0, shared: false) })
        else { return nil }
        var sorted = FilterList()
        sorted.bytes.reserveCapacity(self.bytes.count)
        sorted.ends.reserveCapacity(self.ends.count)
        let order = self.withView { view in
            let order = self.ends.indices.sorted { FilterView.precedes(view[$0], view[$1]) }
            for position in order {
                sorted.bytes.append(contentsOf: view[position])
                sorted.ends.append(sorted.bytes.count)
            }
            return order
        }
        sorted.isIndexed = true
        self = sorted
        return order
    }

    /// Whether any filter matches the topic.
    func match(_ topic: UnsafeRawBufferPointer) -> Bool {
        self.search(.covering, topic) { _, filter in TopicFilter.matches(filter: filter, topic: topic) }
    }

    /// Whether a single filter matches every topic that `other` matches.
    func covers(_ other: UnsafeRawBufferPointer) -> Bool {
        self.search(.covering, other) { _, filter in FilterRelation.covers(filter, other) }
    }

    /// Whether any filter matches a topic that `other` matches.
    func overlaps(_ other: UnsafeRawBufferPointer) -> Bool {
        self.search(.overlapping, other) { _, filter in FilterRelation.overlaps(filter, other) }
    }

    /// Passes candidates and their positions to `isFound` until it returns true.
    @inline(__always)
    func search(
        _ relation: Relation,
        _ query: UnsafeRawBufferPointer,
        isFound: (Int, UnsafeRawBufferPointer) -> Bool
    ) -> Bool {
        self.withView { view in
            guard self.isIndexed else { return view.scan(0..<view.ends.count, isFound) }
            return view.search(FilterView.Node(positions: 0..<view.ends.count), relation, query, isFound)
        }
    }

    /// Scans the whole list.
    func contains(where predicate: (UnsafeRawBufferPointer) -> Bool) -> Bool {
        self.withView { view in view.scan(0..<view.ends.count) { _, filter in predicate(filter) } }
    }

    @inline(__always)
    private func withView<Result>(_ body: (FilterView) -> Result) -> Result {
        self.bytes.withUnsafeBytes { bytes in
            self.ends.withUnsafeBufferPointer { body(FilterView(bytes: bytes, ends: $0)) }
        }
    }
}

/// The memory of a `FilterList` during one call.
private struct FilterView {
    /// Adjacent filters that have the same first `depth` levels, and at least one more.
    struct Node {
        var positions: Range<Int>
        var depth: Int = 0
        /// Where the next level begins in each of these filters, and in the query.
        var offset: Int = 0
        var queryOffset: Int = 0
    }

    /// Deeper nodes are scanned, so that long filters cannot exhaust the stack.
    private static var depthMax: Int { 32 }
    private static var slash: UInt8 { UInt8(ascii: "/") }
    private static var singleLevel: StaticString { "+" }
    private static var multiLevel: StaticString { "#" }

    let bytes: UnsafeRawBufferPointer
    let ends: UnsafeBufferPointer<Int>

    subscript(position: Int) -> UnsafeRawBufferPointer {
        UnsafeRawBufferPointer(
            rebasing: self.bytes[(position == 0 ? 0 : self.ends[position - 1])..<self.ends[position]]
        )
    }

    @inline(__always)
    func scan(_ positions: Range<Int>, _ isFound: (Int, UnsafeRawBufferPointer) -> Bool) -> Bool {
        for position in positions where isFound(position, self[position]) { return true }
        return false
    }

    func search(
        _ node: Node,
        _ relation: FilterList.Relation,
        _ query: UnsafeRawBufferPointer,
        _ isFound: (Int, UnsafeRawBufferPointer) -> Bool
    ) -> Bool {
        guard node.positions.count > FilterList.scannedMax, node.depth < Self.depthMax else {
            return self.scan(node.positions, isFound)
        }
        let (plus, hash) = (Self.bytes(of: Self.singleLevel), Self.bytes(of: Self.multiLevel))
        // `#` also matches its parent level, so it is a candidate even after the query has ended.
        if self.scan(self.positions(in: node, of: hash), isFound) { return true }
        guard node.queryOffset <= query.count else { return false }
        let wanted = Self.level(of: query, at: node.queryOffset)
        let (isPlus, isHash) = (wanted.elementsEqual(plus), wanted.elementsEqual(hash))
        if relation == .overlapping, isHash { return self.scan(node.positions, isFound) }

        func descend(to positions: Range<Int>, levelCount: Int) -> Bool {
            let end = node.offset + levelCount
            let longer = Self.first(in: positions) { self[$0].count > end }
            let child = Node(
                positions: longer..<positions.upperBound,
                depth: node.depth + 1,
                offset: end + 1,
                queryOffset: node.queryOffset + wanted.count + 1
            )
            return self.scan(positions.lowerBound..<longer, isFound) || self.search(child, relation, query, isFound)
        }

        guard relation == .overlapping, isPlus else {
            if descend(to: self.positions(in: node, of: plus), levelCount: plus.count) { return true }
            return !isPlus && !isHash && descend(to: self.positions(in: node, of: wanted), levelCount: wanted.count)
        }
        var rest = node
        while let position = rest.positions.first {
            let level = Self.level(of: self[position], at: node.offset)
            let end = self.end(of: level, in: rest)
            if descend(to: position..<end, levelCount: level.count) { return true }
            rest.positions = end..<node.positions.upperBound
        }
        return false
    }

    /// The node's filters that continue with `level`.
    private func positions(in node: Node, of level: UnsafeRawBufferPointer) -> Range<Int> {
        var rest = node
        let start = Self.first(in: node.positions) { !Self.precedes(Self.level(of: self[$0], at: node.offset), level) }
        rest.positions = start..<node.positions.upperBound
        return start..<self.end(of: level, in: rest)
    }

    /// The first of the node's filters that continues with a later level than `level`. Most levels have few filters, so
    /// the search begins with small steps.
    private func end(of level: UnsafeRawBufferPointer, in node: Node) -> Int {
        func isLater(_ position: Int) -> Bool { Self.precedes(level, Self.level(of: self[position], at: node.offset)) }
        var (start, step) = (node.positions.lowerBound, 1)
        while start + step <= node.positions.upperBound, !isLater(start + step - 1) {
            start += step
            step *= 2
        }
        return Self.first(in: start..<min(start + step - 1, node.positions.upperBound), where: isLater)
    }

    /// A binary search that returns the upper bound if the predicate never holds.
    @inline(__always)
    private static func first(in positions: Range<Int>, where predicate: (Int) -> Bool) -> Int {
        var (low, high) = (positions.lowerBound, positions.upperBound)
        while low < high {
            let middle = (low + high) / 2
            if predicate(middle) { high = middle } else { low = middle + 1 }
        }
        return low
    }

    private static func level(of filter: UnsafeRawBufferPointer, at start: Int) -> UnsafeRawBufferPointer {
        var end = start
        while end < filter.count, filter[end] != Self.slash { end += 1 }
        return UnsafeRawBufferPointer(rebasing: filter[start..<end])
    }

    private static func bytes(of text: StaticString) -> UnsafeRawBufferPointer {
        UnsafeRawBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount)
    }

    /// Orders filters by their first level that differs.
    static func precedes(_ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer) -> Bool {
        let count = min(left.count, right.count)
        var index = 0
        while index < count, left[index] == right[index] { index += 1 }
        guard index < count else { return left.count < right.count }
        return left[index] == Self.slash || (right[index] != Self.slash && left[index] < right[index])
    }
}
