/// A dictionary that does not keep its objects alive. The entries of freed objects are removed whenever the table has
/// doubled.
struct WeakTable<Key: Hashable & Sendable, Object: AnyObject & Sendable, Detail: Sendable>: Sendable {
    private struct Entry: Sendable {
        weak var object: Object?
        let detail: Detail
    }

    private static var sweepCountMin: Int { 64 }

    private var entries: [Key: Entry] = [:]
    private var sweepCount: Int = Self.sweepCountMin

    /// The number of entries, including those whose objects have been freed.
    var count: Int { self.entries.count }

    subscript(key: Key) -> (object: Object, detail: Detail)? {
        guard let entry: Entry = self.entries[key], let object: Object = entry.object else { return nil }
        return (object, entry.detail)
    }

    mutating func remove(_ key: Key) -> Object? { self.entries.removeValue(forKey: key)?.object }

    mutating func insert(_ object: Object, _ detail: Detail, for key: Key) {
        if self.entries.count >= self.sweepCount {
            self.entries = self.entries.filter { $0.value.object != nil }
            self.sweepCount = max(Self.sweepCountMin, 2 * self.entries.count)
        }
        self.entries[key] = Entry(object: object, detail: detail)
    }
}
