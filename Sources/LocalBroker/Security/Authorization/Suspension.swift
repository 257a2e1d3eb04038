/// The subscriptions and the will that a connected client has but may not use at present. They are kept, because the
/// client is not told of a revocation and would not set them up again after the permission returns.
struct Suspension {
    private(set) var filters: Set<FilterKey> = []
    private(set) var hasWill: Bool = false
    /// Subscriptions of a resumed session that the authorizer or the service has not approved.
    private(set) var unapproved: Set<FilterKey> = []
    /// Subscriptions that the application has made although the current rules forbid them.
    private var exempt: Set<FilterKey> = []
    private var isRecheckPending: Bool = false

    var hasUnapproved: Bool { !self.unapproved.isEmpty }

    mutating func requireApproval(of session: Session) { self.unapproved = Set(session.state.subscriptions.keys) }

    mutating func approve(_ filter: FilterKey) { self.unapproved.remove(filter) }

    mutating func exempt(_ filter: FilterKey) { self.exempt.insert(filter) }

    /// Drops the exemptions of subscriptions that have ended. Returns whether there were any exemptions before the
    /// call.
    mutating func onUnsubscribed(_ session: Session) -> Bool {
        guard !self.exempt.isEmpty else { return false }
        self.exempt.formIntersection(session.state.subscriptions.keys)
        return true
    }

    /// Ends all exemptions. Returns whether `hasWill` has changed.
    mutating func onNewRules(_ rules: TopicRules?, will: StoredWill?) -> Bool {
        self.exempt = []
        guard let will else { return false }
        // The pointer does not escape.
        let isDenied: Bool = will.topic.withUnsafeBytes {
            rules?.allowsPublish(to: $0, qos: will.qos, retain: will.retain) == false
        }
        return exchange(&self.hasWill, with: isDenied) != isDenied
    }

    /// Recomputes `filters`, the suspended subscriptions. Returns those that this call has suspended or resumed.
    mutating func update(_ rules: TopicRules?, of session: Session) -> [FilterKey] {
        let earlier: Set<FilterKey> = exchange(&self.filters, with: [])
        var changed: [FilterKey] = []
        for (filter, held) in session.state.subscriptions where !self.exempt.contains(filter) {
            let isDenied: Bool =
                self.unapproved.contains(filter) || rules?.coverage(of: filter.bytes, qos: held.options.qos) == .nothing
            if isDenied { self.filters.insert(filter) }
            if isDenied != earlier.contains(filter) { changed.append(filter) }
        }
        return changed
    }

    /// Returns whether to ask again later about the unapproved subscriptions. If so, `endRecheck` must follow.
    mutating func beginRecheck() -> Bool { self.hasUnapproved && !exchange(&self.isRecheckPending, with: true) }

    mutating func endRecheck() { self.isRecheckPending = false }

    /// - Parameter needsApproval: only messages for approved subscriptions pass.
    func filter(_ rules: TopicRules?, of session: Session, needsApproval: Bool) -> ReadFilter {
        let approved = session.state.subscriptions.keys.lazy.filter { !self.unapproved.contains($0) }
        return ReadFilter(
            [rules ?? TopicRules(allowsOthers: true)],
            exempt: FilterList(subscriptions: self.exempt),
            approved: needsApproval ? FilterList(subscriptions: approved) : nil
        )
    }
}

extension FilterList {
    fileprivate init(subscriptions: some Sequence<FilterKey>) {
        self.init(subscriptions.lazy.map { Array(TopicRules.matchingPart(of: $0.bytes)) })
    }
}
