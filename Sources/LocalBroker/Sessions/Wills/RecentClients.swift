/// A set of client hashes whose members expire after two to four seconds.
struct RecentClients: Sendable {
    private static let periodSeconds: Int = 2

    private var current: Set<UInt64> = []
    private var previous: Set<UInt64> = []
    private var period: Int = 0

    var isEmpty: Bool { self.current.isEmpty && self.previous.isEmpty }

    mutating func insert(_ client: UInt64, nowSeconds: Int) {
        self.expire(nowSeconds)
        self.current.insert(client)
    }

    mutating func contains(_ client: UInt64, nowSeconds: Int) -> Bool {
        self.expire(nowSeconds)
        return self.current.contains(client) || self.previous.contains(client)
    }

    mutating func remove(_ client: UInt64) {
        self.current.remove(client)
        self.previous.remove(client)
    }

    private mutating func expire(_ nowSeconds: Int) {
        let period: Int = nowSeconds / Self.periodSeconds
        guard period > self.period else { return }
        self.previous = period == self.period + 1 ? self.current : []
        self.current = []
        self.period = period
    }
}
