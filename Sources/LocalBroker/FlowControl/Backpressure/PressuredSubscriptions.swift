import Protocol

/// What the `PressureTable` lists for one slow or full session. The filters are derived again only when the session has
/// changed, because it can have many thousands and is reviewed many times a second.
struct PressuredSubscriptions {
    /// Everything about a session that determines its filters.
    struct Inputs: Equatable {
        /// Shares its memory with the session's subscriptions until they change, so a comparison is normally immediate.
        var subscriptions: HeldSubscriptions
        var condition: PressuredFilter.Condition
        var isConnected: Bool
        var readsAll: Bool
    }

    private static let topicsMax: Int = 1024

    private var inputs: Inputs?
    /// The topics of the messages that arrived for the session. Unless `readsAll` is set, they are listed instead of
    /// the session's filters, because a client must not affect topics that it may not read.
    private var topics: Set<[UInt8]> = []
    /// Matches `topics` against the session's filters. Nil if `readsAll` is set, because `listed` then holds filters.
    private var index: PressureIndex?
    private(set) var listed: [PressuredFilter] = []

    var isSlow: Bool { self.inputs?.condition == .slow }
    var acceptsTopics: Bool { self.topics.count < Self.topicsMax }

    /// - Returns: whether the topic is new.
    mutating func add(topic: [UInt8]) -> Bool {
        guard self.topics.insert(topic).inserted else { return false }
        if let entry = self.entry(for: topic) { self.listed.append(entry) }
        return true
    }

    /// - Returns: whether the filters were derived again.
    mutating func update(_ inputs: Inputs) -> Bool {
        guard exchange(&self.inputs, with: inputs) != inputs else { return false }
        let filters = Self.filters(of: inputs)
        self.index = inputs.readsAll ? nil : PressureIndex(filters)
        self.listed = inputs.readsAll ? filters : self.topics.compactMap(self.entry)
        return true
    }

    private func entry(for topic: [UInt8]) -> PressuredFilter? {
        guard let index = self.index, let condition = self.inputs?.condition else { return nil }
        // The pointer does not leave the closure.
        let matched = topic.withUnsafeBytes { bytes in
            [condition, .fullOfflineMember].first { index.has($0, topic: bytes) }
        }
        return matched.map { PressuredFilter($0, filter: topic) }
    }

    private static func filters(of inputs: Inputs) -> [PressuredFilter] {
        var filters: [PressuredFilter] = []
        for (key, subscription) in inputs.subscriptions where subscription.options.qos > 0 {
            var own = PressuredFilter(inputs.condition, filter: key.bytes)
            if key.isShared {
                own.filter = Array(TopicRules.matchingPart(of: key.bytes))
                if !inputs.isConnected { own.condition = .fullOfflineMember }
            }
            // A mount point can make a filter invalid. The pointer does not leave the closure.
            if own.filter.withUnsafeBytes({ TopicFilter.isValid($0, shared: false) }) { filters.append(own) }
        }
        return filters
    }
}
