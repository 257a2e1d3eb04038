/// The connections that share an alias, and so cannot be told apart when they return without their client IDs. A value
/// without I/O or clock.
struct SimilarSubscribers: Sendable {
    typealias Key = ReplaySubscriber.Key
    typealias Process = ReplaySubscriber.Process

    /// The connections to one process. The sets omit those whose tickets are used.
    private struct Members: Sendable {
        var openCount: Int = 0
        var open: Set<Key> = []
        var ended: Set<Key> = []
        /// Whether the ticket of an open connection was used, which means that some node took the process for failed.
        var hasFailed: Bool = false
    }

    private var members: [Process: Members] = [:]
    /// The furthest position of all ended connections, and the process of the latest one.
    private var furthest: (ticket: ReplayTicket, process: Process)?
    /// The latest connection that has ended without a ticket.
    var lastClosed: (time: UInt64, process: Process)?
    private(set) var count: Int = 0

    mutating func insert(_ subscriber: ReplaySubscriber, isUsed: Bool) {
        let key = subscriber.key
        self.count += 1
        guard let ticket = subscriber.ticket else {
            self.members[key.process, default: Members()].openCount += 1
            if !isUsed { self.members[key.process]?.open.insert(key) }
            return
        }
        self.furthest = Self.merge(self.furthest, with: ticket, of: key.process)
        if !isUsed { self.members[key.process, default: Members()].ended.insert(key) }
    }

    mutating func remove(_ subscriber: ReplaySubscriber) {
        self.count -= 1
        if subscriber.isOpen { self.members[subscriber.key.process]?.openCount -= 1 }
        self.withdraw(subscriber.key)
    }

    mutating func onUsed(_ key: Key) {
        if self.members[key.process]?.open.contains(key) == true { self.members[key.process]?.hasFailed = true }
        self.withdraw(key)
    }

    private mutating func withdraw(_ key: Key) {
        self.members[key.process]?.open.remove(key)
        self.members[key.process]?.ended.remove(key)
        if self.members[key.process].map({ $0.openCount == 0 && $0.ended.isEmpty }) == true {
            self.members[key.process] = nil
        }
    }

    /// The process of the latest interruption, with a position that none of the connections has passed.
    func latest(failures: ReplayTickets.Failures) -> (ticket: ReplayTicket, process: Process)? {
        failures.reduce(self.furthest) { latest, failure in
            guard self.members[failure.key]?.openCount ?? 0 > 0 else { return latest }
            return Self.merge(latest, with: ReplayTicket(failureOf: failure.key, at: failure.value), of: failure.key)
        }
    }

    /// Whether a connection that has ended without a ticket has received messages that this ticket would replay.
    ///
    /// A connection to the failed process itself does not count. It ended before the failure, even if the time of the
    /// ticket is earlier because that process was behind.
    func isOutdated(_ ticket: ReplayTicket) -> Bool {
        self.lastClosed.map { $0.time > ticket.time && $0.process != ticket.failed } ?? false
    }

    func unused(of process: Process, hasFailed: Bool, excluding taken: Set<Key>) -> Key? {
        guard let members = self.members[process] else { return nil }
        return (hasFailed ? members.open.first { !taken.contains($0) } : nil)
            ?? members.ended.first { !taken.contains($0) }
    }

    /// The unused tickets of the interruptions for which `isObsolete` holds.
    ///
    /// - Parameter isObsolete: gets a process and one of its ended connections, or nil if the process has failed.
    func unused(where isObsolete: (Process, Key?) -> Bool) -> [Key] {
        self.members.flatMap { process, members -> [Key] in
            let ended = members.ended.first.map { isObsolete(process, $0) } == true ? members.ended : []
            return Array(ended) + (members.hasFailed && isObsolete(process, nil) ? Array(members.open) : [])
        }
    }

    static func merge(
        _ known: (ticket: ReplayTicket, process: Process)?,
        with ticket: ReplayTicket,
        of process: Process
    ) -> (ticket: ReplayTicket, process: Process) {
        guard let known else { return (ticket, process) }
        return ticket.time >= known.ticket.time
            ? (ticket.advanced(past: known.ticket), process) : (known.ticket.advanced(past: ticket), known.process)
    }
}
