/// What one connection may publish and receive. It keeps the session's read filters in line with the client's rules.
///
/// A message is checked when it reaches the session, so that forbidden messages do not fill the queue. Those that were
/// queued before the client connected or the rules changed are checked when they are sent.
struct ClientAuthorization {
    /// Checks queued messages as they are sent; nil if all of them were checked against the present rules.
    private(set) var queueFilter: ReadFilter?
    /// Nil for an anonymous client that nothing restricts.
    private(set) var access: ClientAccess?
    /// The client has no rules and no hook is running, so only messages to the hook's topics need to be checked.
    private(set) var dependsOnTopicOnly: Bool = false

    mutating func grant(_ access: ClientAccess) { self.access = access }

    mutating func onMessageChecked(isHookBusy: Bool) {
        self.dependsOnTopicOnly = self.access?.hasRules != true && !isHookBusy
    }

    /// Forces a full check of the next message, because the rules have changed or a hook has started.
    mutating func checkNextMessage() { self.dependsOnTopicOnly = false }

    mutating func onQueueDrained() { self.queueFilter = nil }

    /// Starts checking the session's messages, because it is about to get a subscription that the rules only partly
    /// allow.
    func beginFiltering(_ session: Session) {
        guard session.readable.filter == nil, let access: ClientAccess = self.access else { return }
        session.readable = .filtered(access.suspension.filter(access.rules, of: session, needsApproval: false))
    }

    /// Records the client's new subscriptions, and returns whether the caller must call `updateFilters`.
    ///
    /// - Parameter byApplication: the application or its hook has chosen the filters, which the rules may not allow.
    func onSubscribed(_ operations: [RouteOperation], of session: Session?, byApplication: Bool) -> Bool {
        guard let access: ClientAccess = self.access, byApplication || access.checksTopics else { return false }
        var isCovered: Bool = true
        for case .subscribe(let filter, let route) in operations {
            if access.checksTopics { access.suspension.approve(FilterKey(filter)) }
            guard byApplication, let coverage = access.rules?.coverage(of: filter, qos: route.options.qos) else {
                continue
            }
            if coverage != .full { isCovered = false }
            if coverage == .nothing { access.suspension.exempt(FilterKey(filter)) }
        }
        let needsApproval: Bool = self.queueFilter?.approved != nil || session?.readable.filter?.approved != nil
        return !isCovered || access.checksTopics && needsApproval
    }

    /// Applies the present rules to the session's future and queued messages.
    ///
    /// - Returns: the filter for other messages that were accepted under earlier rules; nil if there are no rules.
    mutating func updateFilters(of session: Session) -> ReadFilter? {
        guard let access: ClientAccess = self.access, access.hasRules else {
            (session.readable, self.queueFilter) = (.all, nil)
            return nil
        }
        let hasUnapproved: Bool = access.suspension.hasUnapproved
        let filter: ReadFilter = access.suspension.filter(access.rules, of: session, needsApproval: hasUnapproved)
        let isNeeded: Bool = hasUnapproved || access.rules?.coversAllSubscriptions(of: session) == false
        // Once a session is filtered, it stays filtered, because messages for an ended subscription may be in transit.
        session.readable = isNeeded || session.readable.filter != nil ? .filtered(filter) : .all
        // Messages that were queued while the client was offline were never approved. They need approval now, because
        // the client may have unsubscribed since to avoid the check.
        let needsApproval: Bool = hasUnapproved || access.service != nil
        self.queueFilter =
            session.state.queue.hasUnsent
            ? access.suspension.filter(access.rules, of: session, needsApproval: needsApproval) : nil
        return filter
    }
}
