import NIOCore
import Support

/// Detects clients that reconnect too often, and refuses them temporarily.
///
/// The type reads no clock itself. Its table is bounded: while it is full, further clients are not tracked.
struct FlapDetector: Sendable {
    /// The maximum number of clients that are tracked at a time.
    static let countMax = 10_000

    /// A client, identified by both client ID and user name. With the client ID alone, anyone could get another user's
    /// client banned by connecting with its ID.
    struct Client: Hashable {
        var id: ClientID
        var userName: UserName?
    }

    private struct Entry {
        var windowEnd: NIODeadline
        var connects: Int
        var heldUntil = NIODeadline.distantPast
    }

    private let limit: BrokerConfiguration.FlapLimit
    private var entries: [Client: Entry] = [:]
    /// When to remove outdated entries next.
    private var nextCleaning = NIODeadline.distantPast

    init(_ limit: BrokerConfiguration.FlapLimit) {
        self.limit = limit
    }

    /// The number of tracked clients.
    var count: Int { self.entries.count }

    /// Notes that a client connects. False if it must be refused.
    mutating func allowsConnect(of client: Client, now: NIODeadline) -> Bool {
        guard var entry = self.entries[client] else {
            if self.entries.count >= Self.countMax { self.clean(now) }
            if self.entries.count < Self.countMax {
                self.entries[client] = Entry(
                    windowEnd: now + max(.seconds(1), self.limit.within.settingTime),
                    connects: 1
                )
            }
            return true
        }
        guard now >= entry.heldUntil else { return false }
        if now >= entry.windowEnd {
            entry = Entry(windowEnd: now + max(.seconds(1), self.limit.within.settingTime), connects: 0)
        }
        entry.connects += 1
        let isAllowed = entry.connects <= self.limit.connects
        if !isAllowed {
            entry.heldUntil = now + max(.seconds(1), self.limit.holdOff.settingTime)
            entry.windowEnd = entry.heldUntil
        }
        self.entries[client] = entry
        return isAllowed
    }

    private mutating func clean(_ now: NIODeadline) {
        guard now >= self.nextCleaning else { return }
        self.nextCleaning = now + .seconds(1)
        self.entries = self.entries.filter { now < $0.value.windowEnd }
    }
}
