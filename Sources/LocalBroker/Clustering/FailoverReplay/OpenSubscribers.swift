/// The open connections, on all nodes, of clients that may reconnect under another ID. Any of them may be half-open:
/// its client has received the messages so far, but has abandoned it without the node noticing. A value without I/O or
/// clock.
struct OpenSubscribers: Sendable {
    typealias Key = ReplaySubscriber.Key
    typealias Process = ReplaySubscriber.Process

    /// The connections to one process that share an alias.
    private struct Group: Sendable {
        let process: Process
        /// At least one of them has been open ever since this time.
        var since: UInt64
        var count: Int = 1
    }

    private var aliases: [Key: [UInt64]] = [:]
    private var groups: [UInt64: [Group]] = [:]

    /// Adds a connection, or the aliases that it has gained since the last call.
    mutating func insert(_ subscriber: ReplaySubscriber, since: UInt64) {
        let (key, known) = (subscriber.key, self.aliases[subscriber.key]?.count ?? 0)
        guard subscriber.aliases.count > known else { return }
        for alias in subscriber.aliases[known...] {
            self.aliases[key, default: []].append(alias)
            var groups = self.groups[alias] ?? []
            if let index = groups.firstIndex(where: { $0.process == key.process }) {
                groups[index].count += 1
                groups[index].since = min(groups[index].since, since)
            } else {
                groups.append(Group(process: key.process, since: since))
            }
            self.groups[alias] = groups
        }
    }

    mutating func remove(_ key: Key) {
        for alias in self.aliases.removeValue(forKey: key) ?? [] {
            guard var groups = self.groups[alias], let index = groups.firstIndex(where: { $0.process == key.process })
            else { continue }
            groups[index].count -= 1
            if groups[index].count == 0 { groups.remove(at: index) }
            self.groups[alias] = groups.isEmpty ? nil : groups
        }
    }

    /// Whether a connection with this alias has outlasted an interruption of `process` at `time`, and has been open
    /// for `ReplayTickets.returnMilliseconds`. On `process` itself, that period begins with the interruption, because a
    /// node may close its connections gradually.
    func hasSurvivor(
        _ alias: UInt64,
        of process: Process,
        at time: UInt64,
        failures: ReplayTickets.Failures,
        now: UInt64
    ) -> Bool {
        (self.groups[alias] ?? []).contains { group in
            let start = group.process == process ? max(group.since, time) : group.since
            return failures[group.process] == nil && start.shifted(by: ReplayTickets.returnMilliseconds) <= now
        }
    }
}
