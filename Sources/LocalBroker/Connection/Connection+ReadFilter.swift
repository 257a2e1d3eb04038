/// Keeps messages from a client that it may not read.
///
/// A message is judged when it comes to the session, so that what is forbidden does not fill the queue. What has waited in the
/// queue since before the client connected or the rules changed is judged when it is sent.
extension Connection {
    /// The client is about to get a subscription that its rules cover in part.
    func beginFiltering() {
        guard let session = self.session, session.readable.filter == nil, let rules = self.clientAccess?.rules else {
            return
        }
        session.readable = .filtered(self.makeFilter(rules, session).filter)
    }

    /// The rules have changed, or the session has subscriptions or messages that they were not asked about. Subscriptions
    /// that they forbid must have been removed.
    func judgeMessages() {
        guard let session = self.session else { return }
        session.listener = self.listener
        guard let rules = self.clientAccess?.rules else {
            (session.readable, self.queueFilter) = (.all, nil)
            self.retainedGate?.filter = nil
            return
        }
        let (filter, isNeeded) = self.makeFilter(rules, session)
        // Filtering never ends: messages for a subscription that has ended may still be on their way.
        session.readable = isNeeded || session.readable.filter != nil ? .filtered(filter) : .all
        self.queueFilter = session.state.log.hasUnsent ? filter : nil
        if let gate = self.retainedGate, !gate.isEmpty { gate.filter = filter }
    }

    private func makeFilter(_ rules: TopicRules, _ session: Session) -> (filter: ReadFilter, isNeeded: Bool) {
        var exempt = TopicRules.Filters()
        var isNeeded = false
        for filter in session.state.subscriptions.keys {
            switch rules.coverage(of: filter.bytes) {
            case .whole: break
            case .part: isNeeded = true
            case .nothing: exempt.append(Array(TopicRules.matchingPart(of: filter.bytes)))
            }
        }
        return (ReadFilter(rules, exempt: exempt), isNeeded)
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
            session.readable = self.readableWhileAway(session)
        }
        return session.readable.filter?.allows(topic) ?? true
    }

    private func readableWhileAway(_ session: Session) -> ReadableTopics {
        let access = self.shared.access
        // Rights that come with credentials are known only when the client is back.
        guard session.feed == nil, !session.isBridge, !access.mayGrant else { return .all }
        if access.directory.awaitsRights(of: session.state.userName?.text) { return .all }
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
                session.state.subscriptions.keys.contains(where: { rules.coverage(of: $0.bytes) != .whole })
            else { return .all }
            candidates.append(rules)
        }
        guard let rules: TopicRules = candidates.popLast() else { return .all }
        return .filtered(ReadFilter(rules, alternatives: candidates))
    }
}
