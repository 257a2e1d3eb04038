/// Short numbers for a session's shared subscriptions, so that a queued message needs only two bytes to refer to its
/// subscription.
///
/// A number stays in use as long as its subscription exists or a message for that subscription is queued.
struct ShareNumbers: Sendable {
    private var numbers: [FilterKey: UInt16] = [:]
    private var filters: [UInt16: [UInt8]] = [:]
    private var last: UInt16 = 0

    var isEmpty: Bool { self.numbers.isEmpty }

    /// Returns the number of a shared subscription, assigning one if necessary; nil if all numbers are in use.
    mutating func assign(_ filter: [UInt8]) -> UInt16? {
        if let number = self.numbers[FilterKey(filter)] { return number }
        guard self.numbers.count < Int(UInt16.max) else { return nil }
        repeat { self.last = self.last == .max ? 1 : self.last + 1 } while self.filters[self.last] != nil
        self.numbers[FilterKey(filter)] = self.last
        self.filters[self.last] = filter
        return self.last
    }

    /// Sets a number that was stored by an earlier process.
    mutating func restore(_ filter: [UInt8], number: UInt16) {
        self.numbers[FilterKey(filter)] = number
        self.filters[number] = filter
        self.last = max(self.last, number)
    }

    /// All numbers with their filters.
    var all: [(number: UInt16, filter: [UInt8])] { self.filters.map { ($0.key, $0.value) } }

    func filter(_ number: UInt16) -> [UInt8]? { self.filters[number] }

    func number(of filter: [UInt8]) -> UInt16? { self.numbers[FilterKey(filter)] }

    /// Frees a number that neither the subscription nor a message needs any more.
    mutating func release(_ filter: [UInt8]) {
        guard let number = self.numbers.removeValue(forKey: FilterKey(filter)) else { return }
        self.filters[number] = nil
    }
}
