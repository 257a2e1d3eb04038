/// A value that a `SortedList` orders by its key, `place`.
protocol SortedValue {
    associatedtype Place: Comparable

    var place: Place { get }
}

extension SortedList where Element: SortedValue {
    /// The position that the value with this key has, or would have.
    private func position(of place: Element.Place) -> (Position, isFound: Bool) {
        let position = self.lowerBound { $0.place < place }
        return (position, self[position]?.place == place)
    }

    func value(at place: Element.Place) -> Element? {
        let (position, isFound) = self.position(of: place)
        return isFound ? self[position] : nil
    }

    /// Inserts a value, or replaces the one with the same key.
    mutating func put(_ value: Element) {
        let (position, isFound) = self.position(of: value.place)
        if isFound {
            self.replace(at: position, with: value)
        } else {
            self.insert(value, at: position)
        }
    }

    mutating func remove(_ place: Element.Place) {
        let (position, isFound) = self.position(of: place)
        if isFound { self.remove(at: position) }
    }

    /// Up to `limit` values after a key, in order. They end before the first one that fails `isIncluded`.
    func values(
        after place: Element.Place? = nil,
        _ limit: Int,
        while isIncluded: (Element) -> Bool = { _ in true }
    ) -> [Element] {
        var position = self.lowerBound { value in place.map { value.place <= $0 } ?? false }
        var values: [Element] = []
        while values.count < limit, let value = self[position], isIncluded(value) {
            values.append(value)
            position = self.position(after: position)
        }
        return values
    }

    /// Removes all values of a session.
    mutating func removeAll<Part>(of session: UInt64) where Element.Place == SessionPlace<Part> {
        while true {
            let first = self.lowerBound { $0.place.session < session }
            guard self[first]?.place.session == session else { return }
            self.remove(at: first)
        }
    }
}

/// The key of a value in a table that has several values for each session.
struct SessionPlace<Part: Comparable>: Comparable {
    var session: UInt64
    var part: Part

    init(_ session: UInt64, _ part: Part) {
        self.session = session
        self.part = part
    }

    static func < (left: Self, right: Self) -> Bool {
        left.session == right.session ? left.part < right.part : left.session < right.session
    }
}

/// Orders topics and filters by their bytes.
struct BytesPlace: Comparable {
    var bytes: [UInt8]

    init(_ bytes: [UInt8]) {
        self.bytes = bytes
    }

    static func < (left: Self, right: Self) -> Bool { FilterKey(left.bytes) < FilterKey(right.bytes) }
}

extension Stored.Setting: SortedValue {
    var place: String { self.name }
}

extension Stored.Session: SortedValue {
    var place: UInt64 { self.number }
}

extension Stored.Subscription: SortedValue {
    var place: SessionPlace<BytesPlace> { SessionPlace(self.session, BytesPlace(self.filter)) }
}

extension Stored.Message: SortedValue {
    var place: UInt64 { self.number }
}

extension Stored.Delivery: SortedValue {
    var place: SessionPlace<UInt64> { SessionPlace(self.session, self.message) }
}

extension Stored.Receipt: SortedValue {
    var place: SessionPlace<UInt16> { SessionPlace(self.session, self.packetID) }
}

extension Stored.Will: SortedValue {
    var place: UInt64 { self.session }
}

extension Stored.Retained: SortedValue {
    var place: BytesPlace { BytesPlace(self.topic) }
}
