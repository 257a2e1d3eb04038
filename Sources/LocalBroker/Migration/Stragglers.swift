import Synchronization

/// Which nodes' messages the sessions that have moved here must refuse for now.
///
/// Such a node, a straggler, was out of reach when the session moved, and still publishes to the session's old owner.
/// That one passes the messages on. Only after the straggler's marker does the session take messages from it directly;
/// else it would get some twice.
///
/// The link loop opens and closes entries. Before a session continues in another slot, its shard says so here, so that
/// no route names a slot that is not listed.
final class Stragglers: Sendable {
    fileprivate struct Move {
        /// Names of the stragglers.
        var nodes: Set<String>
        /// The session's slots, the newest last. There are several while it goes from one shard to another.
        var places: [SubscriberID] = []
    }

    fileprivate struct State {
        /// By the number of the claim.
        var moves: [UInt64: Move] = [:]
        var byPlace: [SubscriberID: UInt64] = [:]
        var byNode: [String: Set<SubscriberID>] = [:]
    }

    private let state = Mutex(State())
    private let count = Atomic<Int>(0)

    var isEmpty: Bool { self.count.load(ordering: .acquiring) == 0 }

    // MARK: Moves

    /// A session has come from another node and refuses messages of some nodes.
    ///
    /// - Parameters:
    ///   - move: the number of the claim.
    ///   - places: the session's slots, the last one being where it continues.
    func open(_ move: UInt64, nodes: Set<String>, places: [SubscriberID]) {
        self.state.withLock { state in
            state.moves[move] = Move(nodes: nodes)
            for place in places { state.add(place, to: move) }
            self.count.store(state.moves.count, ordering: .releasing)
        }
    }

    /// The session takes a node's messages from now on.
    func close(_ move: UInt64, _ node: String) {
        self.state.withLock { state in
            guard let places = state.moves[move]?.places, state.moves[move]?.nodes.remove(node) != nil else { return }
            state.byNode[node]?.subtract(places)
            if state.byNode[node]?.isEmpty == true { state.byNode[node] = nil }
        }
    }

    /// No other node has anything for the session any more.
    func end(_ move: UInt64) {
        self.state.withLock { state in
            for place in state.moves[move]?.places ?? [] { state.remove(place) }
            state.moves[move] = nil
            self.count.store(state.moves.count, ordering: .releasing)
        }
    }

    func has(_ move: UInt64) -> Bool {
        self.state.withLock { $0.moves[move] != nil }
    }

    /// Where a move's session is; nil if it has ended.
    func place(of move: UInt64) -> SubscriberID? {
        self.state.withLock { $0.moves[move]?.places.last }
    }

    // MARK: Places

    /// A session is about to continue in another slot.
    func follow(from place: SubscriberID, to next: SubscriberID) {
        guard !self.isEmpty else { return }
        self.state.withLock { state in
            if let move = state.byPlace[place] { state.add(next, to: move) }
        }
    }

    /// A slot is free again.
    func forget(_ place: SubscriberID) {
        guard !self.isEmpty else { return }
        self.state.withLock { $0.remove(place) }
    }

    /// The move that brought the session in a slot here.
    func move(at place: SubscriberID) -> UInt64? {
        guard !self.isEmpty else { return nil }
        return self.state.withLock { $0.byPlace[place] }
    }

    /// The sessions that refuse a node's messages.
    func places(without node: String) -> Set<SubscriberID> {
        guard !self.isEmpty else { return [] }
        return self.state.withLock { $0.byNode[node] ?? [] }
    }
}

extension Stragglers.State {
    fileprivate mutating func add(_ place: SubscriberID, to move: UInt64) {
        self.moves[move]?.places.append(place)
        self.byPlace[place] = move
        for node in self.moves[move]?.nodes ?? [] { self.byNode[node, default: []].insert(place) }
    }

    fileprivate mutating func remove(_ place: SubscriberID) {
        guard let move = self.byPlace.removeValue(forKey: place) else { return }
        self.moves[move]?.places.removeAll { $0 == place }
        for node in self.moves[move]?.nodes ?? [] {
            self.byNode[node]?.remove(place)
            if self.byNode[node]?.isEmpty == true { self.byNode[node] = nil }
        }
    }
}
