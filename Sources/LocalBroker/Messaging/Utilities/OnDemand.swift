/// A value that spends most of its time in one state, which `OnDemand` does not need to store.
protocol MostlyIdle {
    static var idle: Self { get }
    /// Whether `idle` can replace the value without any loss.
    var isIdle: Bool { get }
}

extension Optional: MostlyIdle {
    static var idle: Self { nil }
    var isIdle: Bool { self == nil }
}

/// Keeps a large value on the heap, and only while it is not idle. An idle value takes the space of one reference.
///
/// The property still behaves as a value: it is changed in place, and a copy shares the allocation until either changes.
@propertyWrapper
struct OnDemand<Value: MostlyIdle> {
    private final class Storage {
        /// Needs no exclusivity check, because it is changed only through the wrapper that has the only reference.
        @exclusivity(unchecked) var value: Value

        init(_ value: Value) { self.value = value }
    }

    private var storage: Storage?

    init() {}

    /// Whether the value takes memory on the heap.
    var isAllocated: Bool { self.storage != nil }

    var wrappedValue: Value {
        @inline(__always) get {
            guard let storage = self.storage else { return Value.idle }
            return storage.value
        }
        // The compiler inlines an accessor only if it has a single `yield`, and otherwise allocates a frame for it.
        @inline(__always) _modify {
            var value: Value = self.take()
            defer { self.put(value) }
            yield &value
        }
    }

    /// Moves the value out of its storage, so that changing it does not copy its collections.
    @inline(__always)
    private mutating func take() -> Value {
        guard self.storage != nil else { return Value.idle }
        let isUnique: Bool = isKnownUniquelyReferenced(&self.storage)
        guard isUnique, let storage = self.storage else { return self.storage.take()?.value ?? Value.idle }
        return exchange(&storage.value, with: Value.idle)
    }

    @inline(__always)
    private mutating func put(_ value: Value) {
        if value.isIdle {
            self.storage = nil
        } else if let storage = self.storage {
            storage.value = value
        } else {
            self.storage = Storage(value)
        }
    }
}

/// `wrappedValue` copies or moves the whole value. Code that runs for every message uses these methods instead.
extension OnDemand {
    /// - Returns: nil if there is no value.
    @inline(__always)
    func read<Wrapped, Result>(_ body: (Wrapped) -> Result) -> Result? where Value == Wrapped? {
        guard let storage = self.storage else { return nil }
        // Storage exists only while there is a value.
        return body(storage.value!)
    }

    /// - Returns: nil if there is no value.
    @inline(__always)
    mutating func modify<Wrapped, Result>(_ body: (inout Wrapped) -> Result) -> Result? where Value == Wrapped? {
        guard self.storage != nil else { return nil }
        if !isKnownUniquelyReferenced(&self.storage) { self.storage = Storage(self.wrappedValue) }
        return body(&self.storage!.value!)
    }
}

/// Shared storage is never changed: `take` and `modify` write to it only if they have the only reference.
extension OnDemand: @unchecked Sendable where Value: Sendable {}
