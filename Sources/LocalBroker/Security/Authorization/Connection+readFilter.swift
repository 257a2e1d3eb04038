/// Withholds the messages that a client may not read.
extension Connection {
    /// Updates the read filters, if necessary, after new subscriptions have been approved.
    func onSubscribed(_ change: SubscriptionChange, byApplication: Bool = false) {
        guard self.authorization.onSubscribed(change.operations, of: self.session, byApplication: byApplication) else {
            return
        }
        self.beginCheckingMessages()
    }

    /// Updates the read filters after the rules have changed, or the session has gained unchecked subscriptions or
    /// messages.
    func beginCheckingMessages() {
        guard let session = self.session else { return }
        session.listener = self.listener
        self.updateSuspension(of: session)
        let filter: ReadFilter? = self.authorization.updateFilters(of: session)
        if let gate = self.retainedGate, filter == nil || !gate.isEmpty { gate.filter = filter }
    }
}

extension TopicRules {
    func coversAllSubscriptions(of session: Session) -> Bool {
        session.state.subscriptions.allSatisfy { self.coverage(of: $0.key.bytes, qos: $0.value.options.qos) == .full }
    }
}

extension Shard {
    @inline(__always)
    func mayRead(_ topic: UnsafeRawBufferPointer, _ session: Session) -> Bool {
        if case .all = session.readable { return true }
        return self.authorizeRead(topic, for: session)
    }

    private func authorizeRead(_ topic: UnsafeRawBufferPointer, for session: Session) -> Bool {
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

    /// The rule sets that may apply to an offline session. Empty if the client may read everything that it subscribes
    /// to; nil if its rules are not known.
    private func rulesWhileOffline(_ session: Session) -> [TopicRules]? {
        let access = self.shared.access
        // Permissions that come with credentials are known only when the client reconnects.
        guard session.feed == nil, !session.clientID.isReserved, !access.configuration.mayGrant else { return nil }
        if access.directory.awaitsPermissions(of: session.state.userName?.text) { return nil }
        // The listener of a restored or migrated session is not known. The session queues the messages that any
        // listener's ACL allows, and the queue is filtered when the client reconnects.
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
