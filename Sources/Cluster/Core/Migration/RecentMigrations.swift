import DunlinClusterTypes
import NIOCore

/// The sessions that have recently migrated to this node.
///
/// If the source of such a session dies, its replica may date from before the session left. The promoted replica must
/// not hand the session out again.
struct RecentMigrations: Sendable {
    /// A session is remembered for at least this long, and at most twice as long. That is enough, because replicas lag
    /// by seconds at most.
    private static let time = TimeAmount.seconds(30)

    private var recent: [NodeID: [String: OfferedSession]] = [:]
    private var older: [NodeID: [String: OfferedSession]] = [:]
    /// By source and client, the sessions for which the source's replica may still have an unreachable peer's backlog.
    private var postponed: [String: [String: (migration: UInt64, session: OfferedSession)]] = [:]
    /// The hashes of the client IDs of all sessions that have recently migrated here. If two share one, a session may
    /// be merged needlessly. `forget` and `postpone` do not change these sets.
    private var arrived: (recent: Set<Int>, older: Set<Int>) = ([], [])
    private var since = NIODeadline.uptimeNanoseconds(0)

    mutating func note(_ session: OfferedSession, from source: NodeID, now: NIODeadline) {
        if now - self.since >= Self.time {
            self.older = now - self.since < Self.time * 2 ? self.recent : [:]
            self.recent = [:]
            self.arrived = ([], self.arrived.recent)
            self.since = now
        }
        self.recent[source, default: [:]][session.clientID] = session
        self.arrived.recent.insert(session.clientID.hashValue)
    }

    /// Whether another node's disk or replica may still have the session as it was before it came here.
    func mayHaveStaleCopy(_ clientID: String) -> Bool {
        self.arrived.recent.contains(clientID.hashValue) || self.arrived.older.contains(clientID.hashValue)
    }

    /// The client has connected to `source` again, so the session is back there.
    mutating func forget(_ clientID: String, from source: NodeID) {
        if self.recent.isEmpty, self.older.isEmpty, self.postponed.isEmpty { return }
        self.recent[source]?[clientID] = nil
        self.older[source]?[clientID] = nil
        self.postponed[source.name]?[clientID] = nil
        if self.postponed[source.name]?.isEmpty == true { self.postponed[source.name] = nil }
    }

    /// Omits a session that was just noted from `sessions(from:)` until its source has forwarded all backlogs, because
    /// the source's replica may still contain them.
    mutating func postpone(_ clientID: String, from source: NodeID, migration: UInt64) {
        let session: OfferedSession? = self.recent[source]?[clientID]
        self.forget(clientID, from: source)
        if let session {
            self.postponed[source.name, default: [:]][clientID] = (migration: migration, session: session)
        }
    }

    mutating func takePostponed(_ clientID: String, _ key: MigrationCore.MigrationKey) -> OfferedSession? {
        guard let entry = self.postponed[key.source]?[clientID], entry.migration == key.number else { return nil }
        self.postponed[key.source]?[clientID] = nil
        if self.postponed[key.source]?.isEmpty == true { self.postponed[key.source] = nil }
        return entry.session
    }

    /// Empties `sessions(from:)` to save memory. It does not affect `mayHaveStaleCopy` or the postponed sessions.
    mutating func removeSessions(from source: NodeID) {
        self.recent[source] = nil
        self.older[source] = nil
    }

    func sessions(from source: NodeID) -> [OfferedSession] {
        (self.older[source] ?? [:]).merging(self.recent[source] ?? [:]) { $1 }.values.sorted {
            $0.clientID < $1.clientID
        }
    }
}
