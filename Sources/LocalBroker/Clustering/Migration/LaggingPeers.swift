import Synchronization

/// Lists the lagging peers whose messages each newly migrated session must refuse for now.
///
/// A *lagging peer* was unreachable when the session migrated, and still publishes to the source, which forwards the
/// messages. The session accepts messages directly from that peer only after its marker, or it would receive some
/// twice.
///
/// The link loop opens and closes entries. A shard registers a session's new slot here before the session moves to it,
/// so that no route refers to a slot that is not listed.
final class LaggingPeers: Sendable {
    fileprivate struct Migration {
        /// The names of the lagging peers.
        var nodes: Set<String>
        /// The session's slots, newest last. There are several while it moves between shards.
        var places: [SubscriberID] = []
    }

    fileprivate struct State {
        /// Keyed by the number of the claim.
        var migrations: [UInt64: Migration] = [:]
        var byPlace: [SubscriberID: UInt64] = [:]
        var byNode: [String: Set<SubscriberID>] = [:]
    }

    private let state = Mutex(State())
    private let count = Atomic<Int>(0)

    var isEmpty: Bool { self.count.load(ordering: .acquiring) == 0 }

    // MARK: Migrations

    /// Registers a session that has migrated here and must refuse the messages of `nodes`.
    ///
    /// - Parameters:
    ///   - migration: the number of the claim.
    ///   - places: the session's slots. It continues in the last one.
    func open(_ migration: UInt64, nodes: Set<String>, places: [SubscriberID]) {
        self.state.withLock { state in
            state.migrations[migration] = Migration(nodes: nodes)
            for place in places { state.add(place, to: migration) }
            self.count.store(state.migrations.count, ordering: .releasing)
        }
    }

    /// Lets the session accept a node's messages from now on.
    func close(_ migration: UInt64, _ node: String) {
        self.state.withLock { state in
            guard let places = state.migrations[migration]?.places,
                state.migrations[migration]?.nodes.remove(node) != nil
            else { return }
            state.byNode[node]?.subtract(places)
            if state.byNode[node]?.isEmpty == true { state.byNode[node] = nil }
        }
    }

    /// Removes a migration, once no other node has messages left for its session.
    func end(_ migration: UInt64) {
        self.state.withLock { state in
            for place in state.migrations[migration]?.places ?? [] { state.remove(place) }
            state.migrations[migration] = nil
            self.count.store(state.migrations.count, ordering: .releasing)
        }
    }

    func has(_ migration: UInt64) -> Bool {
        self.state.withLock { $0.migrations[migration] != nil }
    }

    /// The current slot of a migration's session; nil if the session has ended.
    func place(of migration: UInt64) -> SubscriberID? {
        self.state.withLock { $0.migrations[migration]?.places.last }
    }

    // MARK: Slots

    /// Registers the slot to which a session is about to move.
    func follow(from place: SubscriberID, to next: SubscriberID) {
        guard !self.isEmpty else { return }
        self.state.withLock { state in
            if let migration = state.byPlace[place] { state.add(next, to: migration) }
        }
    }

    /// Removes a slot that has become free.
    func forget(_ place: SubscriberID) {
        guard !self.isEmpty else { return }
        self.state.withLock { $0.remove(place) }
    }

    /// The migration that brought the session in this slot here.
    func migration(at place: SubscriberID) -> UInt64? {
        guard !self.isEmpty else { return nil }
        return self.state.withLock { $0.byPlace[place] }
    }

    /// The sessions that refuse a node's messages.
    func places(without node: String) -> Set<SubscriberID> {
        guard !self.isEmpty else { return [] }
        return self.state.withLock { $0.byNode[node] ?? [] }
    }
}

extension LaggingPeers.State {
    fileprivate mutating func add(_ place: SubscriberID, to migration: UInt64) {
        self.migrations[migration]?.places.append(place)
        self.byPlace[place] = migration
        for node in self.migrations[migration]?.nodes ?? [] { self.byNode[node, default: []].insert(place) }
    }

    fileprivate mutating func remove(_ place: SubscriberID) {
        guard let migration = self.byPlace.removeValue(forKey: place) else { return }
        self.migrations[migration]?.places.removeAll { $0 == place }
        for node in self.migrations[migration]?.nodes ?? [] {
            self.byNode[node]?.remove(place)
            if self.byNode[node]?.isEmpty == true { self.byNode[node] = nil }
        }
    }
}
