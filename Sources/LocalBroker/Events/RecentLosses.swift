package import NIOCore
import Synchronization

/// The clients for which QoS 1 and 2 messages were dropped recently, in bounded memory.
package struct RecentLosses: Sendable {
    package struct Entry: Sendable {
        /// Empty for the sum of the clients beyond `clientsMax`.
        package var clientID: String
        package var queueFull: Int = 0
        package var tooLarge: Int = 0
        package var last: NIODeadline
    }

    /// An entry is forgotten this long after its last loss.
    package static let lifetime: TimeAmount = .minutes(5)
    package static let clientsMax: Int = 20

    private var all: [Entry] = []

    package init() {}

    package mutating func add(queueFull: Int, tooLarge: Int, of clientID: String, now: NIODeadline) {
        self.all.removeAll { now - $0.last >= Self.lifetime }
        let isNamed: Bool = self.all.count < Self.clientsMax || self.all.contains { $0.clientID == clientID }
        let key: String = isNamed ? clientID : ""
        let index: Int = self.all.firstIndex { $0.clientID == key } ?? self.all.count
        if index == self.all.count { self.all.append(Entry(clientID: key, last: now)) }
        self.all[index].queueFull += queueFull
        self.all[index].tooLarge += tooLarge
        self.all[index].last = now
    }

    package func entries(now: NIODeadline) -> [Entry] { self.all.filter { now - $0.last < Self.lifetime } }
}

/// Shared by a node's broker and the brokers of its promoted replicas.
final class LossLog: Sendable {
    let recent: Mutex<RecentLosses> = Mutex(RecentLosses())
}

extension Broker {
    package var recentLosses: [RecentLosses.Entry] {
        let log: LossLog = self.shared.losses.withLock { $0 }
        return log.recent.withLock { $0.entries(now: .now()) }
    }

    /// Adds this broker's future losses to the `recentLosses` of another.
    func reportLosses(to other: Broker) {
        let log: LossLog = other.shared.losses.withLock { $0 }
        self.shared.losses.withLock { $0 = log }
    }
}
