internal import NIOCore
internal import Support

/// This node's responses to queries: acknowledgements, key operations and name conflicts.
extension GossipCore {
    mutating func onQuery(_ query: SerfQuery, _ payload: [UInt8]) {
        guard !self.serf.queriesTaken.isExhausted(self.now) else {
            self.statistics.ignored += 1
            return
        }
        guard self.serf.queries.insert(.init(time: query.time, id: UInt64(query.id))),
            self.serf.queriesTaken.take(self.now)
        else { return }
        if query.isBroadcast { self.rebroadcast(.query(time: query.time, id: query.id), payload) }
        guard SerfFilter.admit(query.filters, name: self.name, tags: self.tags),
            let requester = NodeAddress(bytes: query.address, port: query.port), self.canRespond(requester)
        else { return }
        if query.name == SerfMember.queryName { self.onConflict(query, requester) }
        guard self.isTrusted(requester) else { return }
        if query.wantsAcknowledgement {
            let flags = SerfQuery.acknowledgeFlag
            self.respond(query, SerfQueryResponse(to: query, from: self.name, flags: flags), to: requester)
        }
        do throws(KeyRefusal) {
            guard let operation = try KeyOperation(query: query) else { return }
            let timeout = Int64(clamping: min(query.timeoutNanoseconds, UInt64(Int64.max / 2)))
            let source = KeyQuery(query: query, requester: requester, deadline: self.now + .nanoseconds(timeout))
            self.directives.append(.serf(.keys(operation, for: source)))
        } catch {
            let refusal = KeyResponse(refusal: error.description)
            self.respond(
                query,
                SerfQueryResponse(to: query, from: self.name, payload: refusal.encoded()),
                to: requester
            )
        }
    }

    private func canRespond(_ requester: NodeAddress) -> Bool {
        self.isAllowed(requester) && !requester.isUnspecified && requester.port != 0
            && requester != self.settings.address
    }

    /// Whether a requester may receive responses. The address in a query may be forged, and without a cluster key
    /// anyone can send a query, so only members are then trusted. This keeps an attacker from directing responses at a
    /// third party.
    private func isTrusted(_ requester: NodeAddress) -> Bool {
        self.settings.allowsPublicAddresses || self.peers.values.contains { $0.address == requester }
    }

    /// Sends a response directly, and through as many other members as the query asks for.
    private mutating func respond(_ query: SerfQuery, _ response: SerfQueryResponse, to requester: NodeAddress) {
        let payload = response.encoded()
        self.respond(payload, to: requester)
        guard query.relayFactor > 0 else { return }
        let relay = SerfRelay(to: requester, named: query.sourceNode, payload).encoded()
        guard relay.count <= self.responseBytesMax else { return }
        let count = min(Int(query.relayFactor), SerfRelay.relaysMax)
        for peer in self.randomPeers(count, where: { $0.state == .alive && $0.address != requester }) {
            self.respond(relay, to: peer.address)
        }
    }

    private mutating func respond(_ payload: [UInt8], to address: NodeAddress) {
        guard self.settings.allowsPublicAddresses || self.serf.responseLimit.take(self.now) else {
            self.statistics.unanswered += 1
            return
        }
        self.send([GossipMessage.user(payload).encoded()], to: address, peer: nil)
    }

    private var responseBytesMax: Int { min(SerfQuery.bytesMax, self.serfBytesMax) }

    /// Forwards another member's response to the node that sent the query.
    mutating func onRelay(_ relay: SerfRelay) {
        guard relay.payload.first == SerfMessageType.queryResponse.rawValue, relay.payload.count <= SerfQuery.bytesMax,
            let requester = relay.target, self.canRespond(requester), self.isTrusted(requester)
        else {
            self.statistics.ignored += 1
            return
        }
        self.respond(relay.payload, to: requester)
    }

    // MARK: Names

    /// Handles the query of an agent that has found another node with its name. The agent asks all members which
    /// address they have for the name, and shuts down if most of them give the other node's. The other node may be
    /// asking too.
    private mutating func onConflict(_ query: SerfQuery, _ requester: NodeAddress) {
        let name = String(decoding: query.payload, as: UTF8.self)
        if name == self.name {
            self.emitConflict(name, holder: self.settings.address, claimant: requester)
            return
        }
        guard let holder = self.peers[name] else { return }
        if holder.isActive, holder.address != requester {
            self.emitConflict(name, holder: holder.address, claimant: requester)
        }
        // Only one of the two nodes is a known member. The other still gets a response, subject to a rate limit.
        guard self.isTrusted(requester) || self.serf.nonMemberResponseLimit.take(self.now) else {
            self.statistics.unanswered += 1
            return
        }
        var member = SerfMember(holder)
        var response = SerfQueryResponse(to: query, from: self.name, payload: member.encoded())
        if response.encoded().count > self.responseBytesMax {
            member.tags = [:]
            response.payload = member.encoded()
        }
        self.respond(query, response, to: requester)
    }

    // MARK: Keys

    /// Responds to a key query after the operation has completed or been refused.
    mutating func onKeys(
        _ operation: KeyOperation,
        _ outcome: Result<KeyRing, KeyRefusal>,
        for source: KeyQuery,
        now: NIODeadline
    ) -> [Directive] {
        self.now = now
        guard self.phase == .running, now <= source.deadline else { return [] }
        var keyResponse: KeyResponse
        switch outcome {
        case .success(let ring): keyResponse = KeyResponse(ring, to: operation)
        case .failure(let refusal): keyResponse = KeyResponse(refusal: refusal.description)
        }
        let total = keyResponse.keys.count
        var response = SerfQueryResponse(to: source.query, from: self.name, payload: keyResponse.encoded())
        // Long keys and a long name may not fit together. The response then leaves keys out and says so, as agents do.
        while response.encoded().count > self.responseBytesMax, !keyResponse.keys.isEmpty {
            keyResponse.keys.removeLast()
            keyResponse.remark = "truncated key list response, showing first \(keyResponse.keys.count) of \(total) keys"
            response.payload = keyResponse.encoded()
        }
        self.respond(source.query, response, to: source.requester)
        return self.finish()
    }
}
