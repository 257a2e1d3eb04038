import NIOCore

/// The client IDs that are temporarily banned on request. The type reads no clock itself.
struct TemporaryBans: Sendable {
    /// Beyond this limit, the ban that would end first is lifted.
    static let countMax = 10_000

    private var ends: [ClientID: NIODeadline] = [:]

    var count: Int { self.ends.count }

    init() {}

    /// Restores stored entries. Expired ones are kept until the next change, which releases them and so deletes their
    /// rows.
    ///
    /// - Parameter milliseconds: the storage's clock at `now`.
    init(_ rows: [StoredTemporaryBan], milliseconds: UInt64, now: NIODeadline) {
        for row in rows {
            let remaining: UInt32 = UInt32(clamping: row.endMilliseconds - min(milliseconds, row.endMilliseconds))
            self.ends[row.client] = now + .milliseconds(Int64(remaining))
        }
    }

    /// - Parameter end: when the ban ends; a time in the past lifts it.
    /// - Returns: the clients whose entries have been lifted, have expired or had to make room.
    @discardableResult
    mutating func ban(_ client: ClientID, until end: NIODeadline, now: NIODeadline) -> [ClientID] {
        self.ends[client] = end
        var released: [ClientID] = self.ends.compactMap { now < $0.value ? nil : $0.key }
        if self.ends.count - released.count > Self.countMax,
            let first = self.ends.filter({ $0.key != client && now < $0.value }).min(by: { $0.value < $1.value })
        {
            released.append(first.key)
        }
        for client in released { self.ends[client] = nil }
        return released
    }

    func contains(_ client: ClientID, now: NIODeadline) -> Bool {
        guard !self.ends.isEmpty, let end = self.ends[client] else { return false }
        return now < end
    }
}
