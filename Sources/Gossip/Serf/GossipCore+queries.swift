internal import NIOCore
internal import Support

/// Forwards other members' Serf queries and user events, and sends this node's own key queries.
extension GossipCore {
    /// The largest Serf message that fits into a packet of gossip. Agents may be configured to send larger ones.
    var serfBytesMax: Int {
        self.settings.packetBytesMax - PacketCodec.crcOverhead - PacketCodec.compoundOverhead
            - PacketCodec.partOverhead - 1
    }

    mutating func onSerfMessage(_ payload: [UInt8]) {
        guard self.phase == .running, let type = payload.first.flatMap(SerfMessageType.init) else { return }
        do throws(WireError) {
            switch type {
            case .query: self.onQuery(try SerfQuery(payload: payload), payload)
            case .queryResponse: self.onQueryResponse(try SerfQueryResponse(payload: payload))
            case .userEvent: try self.onUserEvent(payload)
            case .relay: self.onRelay(try SerfRelay(payload: payload))
            // A leave or join that gets here is a malformed intent. The other four types are valid only inside other
            // messages.
            case .leave, .join, .pushPull, .conflictResponse, .keyRequest, .keyResponse: self.statistics.ignored += 1
            }
        } catch {
            self.statistics.malformed += 1
        }
    }

    /// Raises the Lamport clocks to those in another node's push/pull.
    mutating func witness(userState: [UInt8]) {
        let clocks = SerfClocks(userState: userState)
        if clocks.members <= SerfClocks.timeMax { self.lamportTime = max(self.lamportTime, clocks.members) }
        self.serf.events.witness(clock: clocks.events)
        self.serf.queries.witness(clock: clocks.queries)
    }

    /// This node's Lamport clocks, for a push/pull.
    var serfState: [UInt8] {
        SerfClocks(
            members: self.lamportTime,
            events: self.serf.events.clock,
            queries: self.serf.queries.clock
        ).userState
    }

    // MARK: Forwarding

    /// Forwards a user event. This node does not use such events, but Serf agents may be reachable only through Dunlin
    /// nodes.
    private mutating func onUserEvent(_ payload: [UInt8]) throws(WireError) {
        // The rate limit is checked first, to avoid decoding and hashing the event. A retransmission may still be
        // accepted.
        guard !self.serf.eventsTaken.isExhausted(self.now) else {
            self.statistics.ignored += 1
            return
        }
        var reader = MessagePackReader(payload, range: 1..<payload.count)
        let limits = WireLimits.packet
        var time: UInt64 = 0
        var remaining = try reader.readMapCount(limit: limits.mapEntries)
        while let key = try reader.nextKey(&remaining) {
            if key == "LTime" { time = try reader.readUnsigned() } else { try reader.skip(depth: limits.nestingDepth) }
        }
        let entry = SeenMessages.Entry(time: time, id: Self.identifier(of: payload))
        guard self.serf.events.insert(entry), self.serf.eventsTaken.take(self.now) else { return }
        self.rebroadcast(.event(entry), payload)
    }

    mutating func rebroadcast(_ subject: BroadcastQueue.Subject, _ payload: [UInt8]) {
        guard payload.count <= self.serfBytesMax else {
            self.statistics.ignored += 1
            return
        }
        self.broadcast(subject, GossipMessage.user(payload).encoded())
    }

    // MARK: This node's queries

    /// Sends a query about keys to all members. The directive `queryFinished` reports the outcome. Do not call it while
    /// another query is running.
    mutating func startQuery(_ operation: KeyOperation, now: NIODeadline) -> [Directive] {
        self.now = now
        precondition(self.serf.running == nil, "one query at a time")
        guard self.phase == .running else { return [.serf(.queryFinished([:], unresponsive: []))] }
        var query = RunningQuery(
            operation: operation,
            deadline: now + RunningQuery.timeout,
            nextAttempt: now + RunningQuery.attemptInterval,
            waiting: Set(self.peers.values.filter(\.isActive).map(\.name))
        )
        if !query.waiting.isEmpty {
            let request = self.makeQuery(&query, flags: 0)
            self.broadcast(.query(time: request.time, id: request.id), GossipMessage.user(request.encoded()).encoded())
        }
        self.serf.running = query
        self.concludeQuery()
        return self.finish()
    }

    private mutating func makeQuery(_ running: inout RunningQuery, flags: UInt32) -> SerfQuery {
        var query = SerfQuery()
        query.time = self.serf.queries.clock
        query.id = UInt32.random(in: 0...UInt32(Int32.max), using: &self.generator)
        query.address = self.settings.address.bytes
        query.port = self.settings.address.port
        query.sourceNode = self.name
        query.flags = flags
        query.timeoutNanoseconds = UInt64(max(0, (running.deadline - self.now).nanoseconds))
        query.name = running.operation.queryName
        query.payload = running.operation.payload
        let entry = SeenMessages.Entry(time: query.time, id: UInt64(query.id))
        running.sent.insert(entry)
        // Mark the query as seen, because other members forward it to this node too.
        _ = self.serf.queries.insert(entry)
        return query
    }

    private mutating func onQueryResponse(_ response: SerfQueryResponse) {
        let entry = SeenMessages.Entry(time: response.time, id: UInt64(response.id))
        guard let running = self.serf.running, running.sent.contains(entry), !response.isAcknowledgement,
            running.responses[response.from] == nil, self.peers[response.from] != nil
        else { return }
        self.serf.running?.responses[response.from] = KeyResponse(payload: response.payload)
        self.serf.running?.waiting.remove(response.from)
        self.concludeQuery()
    }

    /// Sends the query again, directly, to members that have not responded, or ends it.
    mutating func continueQuery() {
        guard var running = self.serf.running, running.nextDeadline <= self.now else { return }
        if running.deadline > self.now {
            running.nextAttempt = self.now + RunningQuery.attemptInterval
            let request = self.makeQuery(&running, flags: SerfQuery.noBroadcastFlag)
            let message = GossipMessage.user(request.encoded()).encoded()
            for peer in self.peers.values.sorted(by: { $0.name < $1.name })
            where peer.isActive && running.waiting.contains(peer.name) {
                self.send([message], to: peer.address, peer: peer)
            }
            self.serf.running = running
        }
        self.concludeQuery()
    }

    private mutating func concludeQuery() {
        guard let running = self.serf.running, running.waiting.isEmpty || running.deadline <= self.now else { return }
        self.serf.running = nil
        self.directives.append(.serf(.queryFinished(running.responses, unresponsive: running.waiting.sorted())))
    }
}
