/// The result of matching a topic: one run of routes for each matching filter.
///
/// The shard reuses one value for every publish, so memory is allocated only when the value grows. The runs point into
/// the routing table, and are valid until the reader leaves the table. A subscriber with several matching filters
/// occurs in several runs, but never twice in one.
///
/// Owned by one event loop.
package struct RouteMatches: ~Copyable {
    private struct Pending {
        var node: UInt32
        var level: UInt32
    }

    private var runs: UnsafeMutablePointer<UnsafeBufferPointer<Route>>
    private var runCapacity: Int
    private var levels: UnsafeMutablePointer<TopicSegment>
    private var pending: UnsafeMutablePointer<Pending>
    private var levelCapacity: Int

    /// The number of matching filters that have receivers. If it is 1, no subscriber can occur twice.
    package private(set) var runCount = 0
    /// Number of routes in all runs.
    package private(set) var routeCount = 0

    package init() {
        self.runCapacity = 16
        self.runs = .allocate(capacity: self.runCapacity)
        self.levelCapacity = 16
        self.levels = .allocate(capacity: self.levelCapacity)
        self.pending = .allocate(capacity: self.levelCapacity)
    }

    deinit {
        self.runs.deallocate()
        self.levels.deallocate()
        self.pending.deallocate()
    }

    /// Nobody subscribes to the topic.
    package var isEmpty: Bool { self.runCount == 0 }

    /// The routes of one matching filter.
    package subscript(index: Int) -> UnsafeBufferPointer<Route> {
        precondition(index >= 0 && index < self.runCount, "Run \(index) of \(self.runCount)")
        return self.runs[index]
    }

    /// Forgets the matches.
    package mutating func removeAll() {
        self.runCount = 0
        self.routeCount = 0
    }

    /// Finds all filters that match the topic [MQTT-4.7.3-4].
    ///
    /// The walk is depth first: at each node, it follows the literal child and defers the `+` child. A topic level is
    /// read and hashed only when the walk first reaches it, so a topic without subscribers costs only the prefix that
    /// it shares with some filter.
    ///
    /// Precondition: `count` > 0 and the topic has no wildcards.
    mutating func collect(_ view: RouteTrieView, topic: UnsafeRawPointer, count: Int) {
        self.removeAll()
        // A filter that begins with a wildcard must not match a topic that begins with "$". [MQTT-4.7.2-1]
        var node = topic.load(as: UInt8.self) == 0x24 ? RouteTrie.dollarRoot : RouteTrie.root
        var level = 0
        var levelsKnown = 0
        var start = 0
        var pendingCount = 0
        while true {
            let pointer = view.nodes + Int(node)
            if !pointer.pointee.multiLevel.isEmpty {
                self.append(pointer.pointee.multiLevel, view)
            }
            if level > 0, self.levels[level &- 1].end == count {
                if !pointer.pointee.exact.isEmpty {
                    self.append(pointer.pointee.exact, view)
                }
            } else if !pointer.pointee.literals.isEmpty || pointer.pointee.singleLevel != 0 {
                if level == levelsKnown {
                    if level == self.levelCapacity {
                        self.growLevels()
                    }
                    let segment = TopicSegment(topic, from: start, count: count, seed: view.seed)
                    (self.levels + level).initialize(to: segment)
                    start = segment.end &+ 1
                    levelsKnown &+= 1
                }
                if pointer.pointee.singleLevel != 0 {
                    // At most one node is deferred for each level of the path, so `pending` is never longer than
                    // `levels`.
                    (self.pending + pendingCount).initialize(
                        to: Pending(node: pointer.pointee.singleLevel, level: UInt32(truncatingIfNeeded: level &+ 1))
                    )
                    pendingCount &+= 1
                }
                if !pointer.pointee.literals.isEmpty {
                    let child = view.child(of: node, segment: self.levels[level], topic: topic)
                    if child != 0 {
                        node = child
                        level &+= 1
                        continue
                    }
                }
            }
            if pendingCount == 0 {
                return
            }
            pendingCount &-= 1
            node = self.pending[pendingCount].node
            level = Int(self.pending[pendingCount].level)
        }
    }

    @inline(__always)
    private mutating func append(_ run: RouteRun, _ view: RouteTrieView) {
        if self.runCount == self.runCapacity {
            self.growRuns()
        }
        (self.runs + self.runCount).initialize(to: view.routes(of: run))
        self.runCount &+= 1
        self.routeCount &+= run.count
    }

    private mutating func growRuns() {
        self.runs = Self.grown(self.runs, from: self.runCapacity)
        self.runCapacity *= 2
    }

    private mutating func growLevels() {
        self.levels = Self.grown(self.levels, from: self.levelCapacity)
        self.pending = Self.grown(self.pending, from: self.levelCapacity)
        self.levelCapacity *= 2
    }

    private static func grown<Element: BitwiseCopyable>(
        _ old: UnsafeMutablePointer<Element>,
        from capacity: Int
    ) -> UnsafeMutablePointer<Element> {
        let new = UnsafeMutablePointer<Element>.allocate(capacity: capacity * 2)
        new.initialize(from: old, count: capacity)
        old.deallocate()
        return new
    }
}
