/// Operations that become visible together, with their callbacks.
struct RouteBatch: Sendable {
    var operations: [RouteOperation]
    var published: (@Sendable () -> Void)?
    var quiesced: (@Sendable () -> Void)?
}

/// The state of the routing table's writer. `RoutingTable` changes it, and only under the writer's lock.
struct RoutingWriter {
    enum Phase {
        /// The copies are equal.
        case idle
        /// The batch goes into the unpublished copy.
        case applying
        /// The batch is published, but readers may still be inside the old copy.
        case draining
        /// The batch goes into the old copy.
        case replaying
    }

    /// The work that remains after a run of the writer, to be done once the lock is released.
    struct Outcome {
        var callbacks: [@Sendable () -> Void] = []
        /// Batches that are in both copies now.
        var finishedCount = 0
        /// Set when the budget was used up.
        var onMore: (@Sendable () -> Void)?
    }

    private var onChange: (@Sendable ([RouteChange]) -> Void)?
    var onMore: (@Sendable () -> Void)?
    var changesMax = Int.max

    private(set) var phase = Phase.idle
    private var operations: [RouteOperation] = []
    private var batches: [RouteBatch] = []
    private var cursor = RouteCursor()
    private var changes: [RouteChange]?

    /// Starts recording changes, including the remaining ones of a batch in progress.
    ///
    /// - Returns: whether a batch is partly applied to the unpublished copy.
    mutating func observe(_ onChange: @escaping @Sendable ([RouteChange]) -> Void) -> Bool {
        self.onChange = onChange
        guard self.phase == .applying else { return false }
        self.changes = []
        return true
    }

    /// Starts applying the batches. Returns false if there are none.
    mutating func begin(_ batches: [RouteBatch]) -> Bool {
        if batches.isEmpty {
            return false
        }
        self.batches = batches
        self.operations = batches.count == 1 ? batches[0].operations : batches.flatMap(\.operations)
        self.cursor = RouteCursor()
        self.changes = self.onChange == nil ? nil : []
        self.phase = .applying
        return true
    }

    /// Whether the current batch may change which sessions a topic matches.
    var changesSessions: Bool {
        self.operations.contains { operation in
            switch operation {
            case .subscribe, .unsubscribe, .retarget, .setOffline: true
            case .updatePeer, .replacePeer, .removePeer: false
            }
        }
    }

    /// Applies the next slice. Returns whether the whole batch is now in the copy.
    mutating func apply(to copy: RouteTrie, budget: inout Int) -> Bool {
        copy.apply(self.operations, cursor: &self.cursor, budget: &budget, changes: &self.changes)
    }

    /// Runs all phases at once for a single-copy table. Returns false if the batch is too long for one step.
    func applyAll(_ operations: [RouteOperation], to copy: RouteTrie) -> Bool {
        guard operations.count <= self.changesMax else { return false }
        var (cursor, budget) = (RouteCursor(), Int.max)
        var changes: [RouteChange]? = self.onChange == nil ? nil : []
        _ = copy.apply(operations, cursor: &cursor, budget: &budget, changes: &changes)
        if let changes, !changes.isEmpty { self.onChange?(changes) }
        return true
    }

    mutating func publish(_ outcome: inout Outcome) {
        if let changes = self.changes, !changes.isEmpty {
            self.onChange?(changes)
        }
        self.changes = nil
        outcome.callbacks.append(contentsOf: self.batches.compactMap(\.published))
        self.phase = .draining
    }

    mutating func quiesce(_ outcome: inout Outcome) {
        outcome.callbacks.append(contentsOf: self.batches.compactMap(\.quiesced))
        self.cursor = RouteCursor()
        self.phase = .replaying
    }

    mutating func finish(_ outcome: inout Outcome) {
        outcome.finishedCount += self.batches.count
        self.batches = []
        self.operations = []
        self.phase = .idle
    }
}
