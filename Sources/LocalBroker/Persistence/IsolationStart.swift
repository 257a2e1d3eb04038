import DunlinStorage
import Synchronization

/// The time since which a node has had no link to another member. Data accepted since then exists nowhere else.
package struct IsolationStart: Sendable, Equatable {
    static let settingName: String = "isolated-since"

    /// The system time and the broker's own clock, in milliseconds.
    let date: UInt64
    let clock: UInt64

    /// Takes the earlier date and the earlier clock value separately, so that messages accepted during the isolation
    /// still count as such if the system clock has been set back.
    package func earliest(_ other: IsolationStart) -> IsolationStart {
        IsolationStart(date: min(self.date, other.date), clock: min(self.clock, other.clock))
    }
}

extension IsolationStart {
    init?(_ value: String) {
        let numbers = value.split(separator: " ").compactMap { UInt64($0) }
        guard numbers.count == 2 else { return nil }
        self.init(date: numbers[0], clock: numbers[1])
    }
}

extension BrokerShared {
    func noteServing() { self.absence.hasServed.store(true, ordering: .relaxed) }
}

/// For the link loop only.
extension Broker {
    /// Whether this process has had a client, a connected bridge or a message from its application.
    package var hasServed: Bool { self.shared.absence.hasServed.load(ordering: .relaxed) }

    /// The start of the isolation that an earlier process has stored.
    package var storedIsolation: IsolationStart? { self.storage?.host.membership.isolation }

    package func isolationStart(secondsAgo: UInt64) -> IsolationStart {
        let (date, clock, age) = (self.shared.wallClock(), self.nowMilliseconds, secondsAgo * 1000)
        return IsolationStart(date: date - min(date, age), clock: clock - min(clock, age))
    }

    package func storeIsolation(_ start: IsolationStart?) {
        guard OutboxStorage(of: self).isDurable else { return }
        guard let start else { return self.linkShard.journal.store(.delete(.setting(IsolationStart.settingName))) }
        let setting = Stored.Setting(name: IsolationStart.settingName, value: "\(start.date) \(start.clock)")
        self.linkShard.journal.store(.put(.setting(setting)))
    }
}
