import Protocol

/// A client's ordered rules, with its names substituted. Each decision is nil if no rule matches.
///
/// Topics and filters are read in place, and no pointer outlives a call.
struct OrderedRules: Sendable, Equatable {
    private var rules: [OrderedRule] = []
    private var filters: FilterList = FilterList()
    /// For each position in `filters`, the index of its rule; nil if both have the same order.
    private var ruleIndices: [Int]?

    init(_ patterns: [OrderedRule], clientID: String, userName: String?) {
        let client = [UInt8](clientID.utf8)
        let user: [UInt8]? = userName.map { Array($0.utf8) }
        for var rule in patterns {
            if !rule.isLiteral {
                guard
                    let filter = TopicPattern.filter(
                        rule.filter,
                        clientID: client,
                        userName: user,
                        isDeny: !rule.allows
                    )
                else { continue }
                rule.filter = filter
            }
            self.rules.append(rule)
            self.filters.append(rule.filter)
        }
        self.ruleIndices = self.filters.buildIndex()
    }

    func allowsPublish(to topic: UnsafeRawBufferPointer, qos: QoS, retain: Bool) -> Bool? {
        let index = self.firstIndex(.covering, topic) {
            $0.appliesToPublish && $0.qos.contains(qos.rawValue) && $0.retain != !retain && $0.covers(topic)
        }
        return index.map { self.rules[$0].allows }
    }

    func allowsSubscription(to filter: UnsafeRawBufferPointer, qos: UInt8) -> Bool? {
        self.firstIndex(.covering, filter) { $0.decides(on: filter, qos: qos) }.map { self.rules[$0].allows }
    }

    /// Whether a topic may be read. A wider subscription does not bypass a denial.
    func allowsReading(_ topic: UnsafeRawBufferPointer) -> Bool? {
        let index = self.firstIndex(.overlapping, topic) {
            $0.allows ? $0.appliesToSubscribe && $0.overlaps(topic) : $0.hides(partOf: topic)
        }
        return index.map { self.rules[$0].allows }
    }

    /// Whether `allowsReading` may deny a topic of the subscription.
    func hides(partOf filter: UnsafeRawBufferPointer, qos: UInt8) -> Bool {
        guard let hiding = self.firstIndex(.overlapping, filter, where: { $0.hides(partOf: filter) }) else {
            return false
        }
        return hiding < self.firstIndex(.covering, filter) { $0.decides(on: filter, qos: qos) } ?? .max
    }

    /// The first rule that satisfies a predicate, which must imply that the rule has this relation to the query.
    private func firstIndex(
        _ relation: FilterList.Relation,
        _ query: UnsafeRawBufferPointer,
        where predicate: (OrderedRule) -> Bool
    ) -> Int? {
        guard let ruleIndices = self.ruleIndices else { return self.rules.firstIndex(where: predicate) }
        var first: Int?
        _ = self.filters.search(relation, query) { position, _ in
            let index = ruleIndices[position]
            if index < first ?? .max, predicate(self.rules[index]) { first = index }
            return false
        }
        return first
    }
}

extension OrderedRule {
    fileprivate func covers(_ other: UnsafeRawBufferPointer) -> Bool {
        self.filter.withUnsafeBytes { self.isLiteral ? $0.elementsEqual(other) : FilterRelation.covers($0, other) }
    }

    fileprivate func overlaps(_ other: UnsafeRawBufferPointer) -> Bool {
        self.filter.withUnsafeBytes { FilterRelation.overlaps($0, other) }
    }

    fileprivate func decides(on filter: UnsafeRawBufferPointer, qos: UInt8) -> Bool {
        self.appliesToSubscribe && self.qos.contains(qos) && self.covers(filter)
    }

    /// Whether this rule denies reading some topics of `other`. The result is false if the rule denies only some QoS
    /// levels, or only one literal filter with wildcards, because the client can then subscribe to the topics in other
    /// ways.
    fileprivate func hides(partOf other: UnsafeRawBufferPointer) -> Bool {
        guard !self.allows, self.appliesToSubscribe, self.qos.count == 3, self.overlaps(other) else { return false }
        return !self.isLiteral || !self.filter.contains { $0 == UInt8(ascii: "+") || $0 == UInt8(ascii: "#") }
    }
}
