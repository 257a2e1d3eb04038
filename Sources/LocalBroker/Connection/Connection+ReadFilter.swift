/// Keeps messages from a client that it may not read.
///
/// A message is judged when it comes to the session, so that what is forbidden does not fill the queue. What has waited in the
/// queue since before the client connected or the rules changed is judged when it is sent.
extension Connection {
    /// The client is about to get a subscription that its rules cover in part.
    func beginFiltering() {
        guard let session = self.session, session.readable.filter == nil, let access = self.clientAccess else { return }
        session.readable = .filtered(self.makeFilter(access, session, needsApproval: false))
    }

    /// New subscriptions have been approved.
    func onSubscribed(_ change: SubscriptionChange) {
        guard let access: ClientAccess = self.clientAccess, access.asksAboutTopics else { return }
        for case .subscribe(let filter, _) in change.operations {
            access.suspension.unapproved.remove(FilterKey(filter))
        }
        if self.queueFilter?.approved != nil || self.session?.readable.filter?.approved != nil { self.judgeMessages() }
    }

    /// The application or its hook has chosen the filters, which the rules may not allow.
    func onSubscribedByApplication(_ change: SubscriptionChange) {
        guard let access: ClientAccess = self.clientAccess else { return }
        var isCovered: Bool = true
        for case .subscribe(let filter, let route) in change.operations {
            let coverage: TopicRules.Coverage = access.rules?.coverage(of: filter, qos: route.options.qos) ?? .whole
            if coverage != .whole { isCovered = false }
            if coverage == .nothing { access.suspension.exempt.insert(FilterKey(filter)) }
        }
        self.onSubscribed(change)
        if !isCovered { self.judgeMessages() }
    }

    /// The rules have changed, or the session has subscriptions or messages that they were not asked about.
    func judgeMessages() {
        guard let session = self.session else { return }
        session.listener = self.listener
        self.updateSuspension(of: session)
        guard let access = self.clientAccess, access.hasRules else {
            (session.readable, self.queueFilter) = (.all, nil)
            self.retainedGate?.filter = nil
            return
        }
        let hasUnapproved: Bool = !access.suspension.unapproved.isEmpty
        let filter: ReadFilter = self.makeFilter(access, session, needsApproval: hasUnapproved)
        let isNeeded: Bool = hasUnapproved || access.rules?.coversAllSubscriptions(of: session) == false
        // Filtering never ends: messages for a subscription that has ended may still be on their way.
        session.readable = isNeeded || session.readable.filter != nil ? .filtered(filter) : .all
        // Nobody was asked while the client was offline, and it may have unsubscribed since to avoid the question.
        let needsApproval: Bool = hasUnapproved || access.service != nil
        self.queueFilter =
            session.state.log.hasUnsent ? self.makeFilter(access, session, needsApproval: needsApproval) : nil
        if let gate = self.retainedGate, !gate.isEmpty { gate.filter = filter }
    }

    private func makeFilter(_ access: ClientAccess, _ session: Session, needsApproval: Bool) -> ReadFilter {
        let approved = session.state.subscriptions.keys.lazy.filter { !access.suspension.unapproved.contains($0) }
        return ReadFilter(
            [access.rules ?? TopicRules(allowsOthers: true)],
            exempt: TopicRules.Filters(subscriptions: access.suspension.exempt),
            approved: needsApproval ? TopicRules.Filters(subscriptions: approved) : nil
        )
    }
}

extension TopicRules.Filters {
    fileprivate init(subscriptions: some Sequence<FilterKey>) {
        self.init()
        for filter in subscriptions { self.append(Array(TopicRules.matchingPart(of: filter.bytes))) }
    }
}

extension TopicRules {
    fileprivate func coversAllSubscriptions(of session: Session) -> Bool {
        session.state.subscriptions.allSatisfy { self.coverage(of: $0.key.bytes, qos: $0.value.options.qos) == .whole }
    }
}

extension Shard {
    @inline(__always)
    func mayRead(_ topic: UnsafeRawBufferPointer, _ session: Session) -> Bool {
        if case .all = session.readable { return true }
        return self.judge(topic, for: session)
    }

    private func judge(_ topic: UnsafeRawBufferPointer, for session: Session) -> Bool {
        // A session that is arriving has neither its user nor its subscriptions yet.
        if case .unknown = session.readable, session.phase == .present {
            let rules: [TopicRules] = self.rulesWhileOffline(session) ?? []
            session.readable = rules.isEmpty ? .all : .filtered(ReadFilter(rules))
        }
        return session.readable.filter?.allows(topic) ?? true
    }

    /// The rules of an offline session may have changed.
    func onRulesChanged(for session: Session) {
        session.readable = .unknown
        if session.clientID.holdsJobs { return self.suspendShares(Set(session.state.subscriptions.keys), of: session) }
        guard session.phase == .present, !session.state.shares.isEmpty,
            let rules: [TopicRules] = self.rulesWhileOffline(session)
        else { return }
        let denied: [FilterKey] = session.state.subscriptions.keys.filter { (filter: FilterKey) -> Bool in
            filter.isShared && !rules.isEmpty && rules.allSatisfy { $0.coverage(of: filter.bytes) == .nothing }
        }
        self.suspendShares(Set(denied), of: session)
    }

    /// Empty if the client may read everything that it subscribes to; nil if its rules are not known.
    private func rulesWhileOffline(_ session: Session) -> [TopicRules]? {
        let access = self.shared.access
        // Rights that come with credentials are known only when the client is back.
        guard session.feed == nil, !session.clientID.isReserved, !access.mayGrant else { return nil }
        if access.directory.awaitsRights(of: session.state.userName?.text) { return nil }
        // The listener of a restored or migrated session is not known. It queues what any listener's ACL allows, and
        // the queue is filtered when the client reconnects.
        let acls: [AccessFile] = session.listener.map { [$0.configuration.aclFile] } ?? access.listeners.possibleACLs
        var candidates: [TopicRules] = []
        for acl in acls {
            guard
                let rules: TopicRules = access.rules(
                    clientID: session.clientID.text,
                    userName: session.state.userName?.text,
                    grant: nil,
                    acl: acl
                ),
                !rules.coversAllSubscriptions(of: session)
            else { return [] }
            candidates.append(rules)
        }
        return candidates
    }
}
