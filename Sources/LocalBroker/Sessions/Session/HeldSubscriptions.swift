/// A session's subscriptions by filter, with the interface of a dictionary.
///
/// Most devices have a single subscription. It is stored inline, because the smallest dictionary takes over 100 bytes.
struct HeldSubscriptions: Sendable {
    typealias Element = (key: FilterKey, value: HeldSubscription)

    /// Set only while `several` is empty.
    private var single: Element?
    private var several: [FilterKey: HeldSubscription] = [:]

    var keys: Keys { Keys(filters: self.lazy.map { $0.key }) }

    subscript(filter: FilterKey) -> HeldSubscription? {
        get {
            guard let single = self.single else { return self.several[filter] }
            return single.key == filter ? single.value : nil
        }
        set {
            if let newValue {
                _ = self.updateValue(newValue, forKey: filter)
            } else {
                _ = self.removeValue(forKey: filter)
            }
        }
    }

    /// - Returns: the subscription that was replaced.
    mutating func updateValue(_ held: HeldSubscription, forKey filter: FilterKey) -> HeldSubscription? {
        if let single = self.single, single.key != filter {
            self.several[single.key] = single.value
            self.single = nil
        }
        guard self.several.isEmpty else { return self.several.updateValue(held, forKey: filter) }
        return exchange(&self.single, with: (key: filter, value: held))?.value
    }

    mutating func removeValue(forKey filter: FilterKey) -> HeldSubscription? {
        guard let single = self.single else { return self.several.removeValue(forKey: filter) }
        return single.key == filter ? self.single.take()?.value : nil
    }

    mutating func reserveCapacity(_ count: Int) { self.several.reserveCapacity(count) }
}

extension HeldSubscriptions: Collection {
    enum Index: Comparable {
        case single
        /// The end of an empty `several` also serves as the position after `single`.
        case several(Dictionary<FilterKey, HeldSubscription>.Index)
    }

    struct Iterator: IteratorProtocol {
        fileprivate var single: Element?
        fileprivate var several: Dictionary<FilterKey, HeldSubscription>.Iterator

        mutating func next() -> Element? { self.single.take() ?? self.several.next() }
    }

    var count: Int { self.single == nil ? self.several.count : 1 }
    var isEmpty: Bool { self.single == nil && self.several.isEmpty }
    var startIndex: Index { self.single == nil ? .several(self.several.startIndex) : .single }
    var endIndex: Index { .several(self.several.endIndex) }

    func makeIterator() -> Iterator { Iterator(single: self.single, several: self.several.makeIterator()) }

    func index(after index: Index) -> Index {
        guard case .several(let position) = index else { return self.endIndex }
        return .several(self.several.index(after: position))
    }

    subscript(index: Index) -> Element {
        if case .several(let position) = index { return self.several[position] }
        guard let single = self.single else { preconditionFailure("The subscriptions have changed since the index") }
        return single
    }
}

extension HeldSubscriptions: Equatable {
    /// Immediate for two copies that share their memory.
    static func == (left: Self, right: Self) -> Bool {
        guard left.single != nil || right.single != nil else { return left.several == right.several }
        return left.count == right.count && left.allSatisfy { right[$0.key] == $0.value }
    }
}

extension HeldSubscriptions {
    /// Hides the lazy collection, so that `filter` and `map` return arrays as they do for a dictionary's keys.
    struct Keys: Collection {
        fileprivate let filters: LazyMapSequence<HeldSubscriptions, FilterKey>

        var count: Int { self.filters.count }
        var startIndex: HeldSubscriptions.Index { self.filters.startIndex }
        var endIndex: HeldSubscriptions.Index { self.filters.endIndex }

        func makeIterator() -> LazyMapSequence<HeldSubscriptions, FilterKey>.Iterator { self.filters.makeIterator() }

        func index(after index: HeldSubscriptions.Index) -> HeldSubscriptions.Index { self.filters.index(after: index) }

        subscript(index: HeldSubscriptions.Index) -> FilterKey { self.filters[index] }
    }
}
