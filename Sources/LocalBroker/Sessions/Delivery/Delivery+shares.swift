import NIOCore
import Protocol
import Synchronization

/// Shared subscriptions: one member of a group gets each message. (MQTT 5, section 4.8.2)
extension Delivery {
    /// Chooses which member of a group gets the current message. The result may be a peer, which then chooses one of
    /// its local members.
    @inline(__always)
    func chooseMember(ofGroup number: UInt32, _ makeRequest: @autoclosure () -> ShareChooser.Request) -> Route? {
        let members = self.reader.members(ofGroup: number)
        if let own = self.shareChooser.chooseOwn(members.present, ofGroup: number, keepsUp: { self.keepsUp($0) }) {
            return own
        }
        let request = makeRequest()
        guard !members.peers.isEmpty, self.shared.unlinkedPeers.isAny else {
            return self.choose(members, ofGroup: number, request)
        }
        return self.choose(linkedFirst: members, ofGroup: number, request)
    }

    @inline(never)
    private func choose(
        linkedFirst members: ShareMembers,
        ofGroup number: UInt32,
        _ request: ShareChooser.Request
    ) -> Route? {
        let unlinked = self.shared.unlinkedPeers
        let peers = members.peers.map { unlinked.contains($0.subscriber.slot) ? $0.unreachable : $0 }
        return peers.withUnsafeBufferPointer { peers in
            var members = members
            members.peers = peers
            return self.choose(members, ofGroup: number, request)
        }
    }

    private func choose(_ members: ShareMembers, ofGroup number: UInt32, _ request: ShareChooser.Request) -> Route? {
        self.shareChooser.choose(
            members,
            ofGroup: number,
            request,
            hashes: { self.shared.nodeHashes.withLock { $0 } },
            keepsUp: { self.keepsUp($0) }
        )
    }

    @inline(__always)
    private func keepsUp(_ route: Route) -> Bool {
        guard Int(route.subscriber.shard) == self.shard.index else { return true }
        guard let session = self.sessions[slot: route.subscriber.slot] else { return false }
        guard let connection = session.connection else { return session.feed?.keepsUp ?? false }
        return connection.acceptsMessages && session.state.queue.waitingCount == 0
    }

    /// The inputs for choosing a group's member.
    func shareRequest(_ message: MessageView, _ context: PublishContext = PublishContext()) -> ShareChooser.Request {
        var request = ShareChooser.Request()
        request.isOwnOnly = context.scope != .everyone
        switch self.shareChooser.strategy {
        case .hashClient, .hashTopic: request.key = context.clientKey ?? Self.shareKey(message.topic)
        case .local, .random, .roundRobin, .sticky: break
        }
        return request
    }

    @inline(never)
    static func shareKey(of publisher: Session?) -> UInt32? { publisher?.clientID.withBytes(Self.shareKey(_:)) }

    private static func shareKey(_ bytes: UnsafeRawBufferPointer) -> UInt32 {
        UInt32(truncatingIfNeeded: StableHash.hash(bytes))
    }

    // MARK: Delivering

    /// - Parameter collects: a member on this shard is only added to `receivers`.
    func deliverToPeerOrGroup(_ message: MessageView, by route: Route, collects: Bool, _ context: inout PublishContext)
    {
        guard route.subscriber.isGroup else { return self.deliverToPeer(message, by: route, &context) }
        let group: UInt32 = route.subscriber.slot
        // A peer names the share groups that a message is for. If it names none, no group gets the message.
        guard context.scope != .clients,
            let member: Route = self.chooseMember(ofGroup: group, self.shareRequest(message, context))
        else { return }
        guard collects, Int(member.subscriber.shard) == self.shard.index, !member.subscriber.isPeer else {
            return self.deliverToMember(message, by: member, ofGroup: group, &context)
        }
        let receiver = CrossShardBuffer.Receiver(member, message: message)
        if receiver.isAwaited { context.awaits.storage = true }
        self.receivers.append(receiver)
    }

    /// Delivers a message to the chosen member of a share group, separately from the member's other subscriptions.
    func deliverToMember(
        _ message: MessageView,
        by route: Route,
        ofGroup group: UInt32,
        _ context: inout PublishContext
    ) {
        guard !route.subscriber.isPeer else { return self.noteShare(message, atPeer: route, ofGroup: group) }
        let receiver = CrossShardBuffer.Receiver(route, message: message)
        let shard = Int(route.subscriber.shard)
        guard shard == self.shard.index else { return self.add(receiver, of: message, toShard: shard, &context) }
        guard let session = self.sessions[slot: receiver.slot] else { return }
        if receiver.isAwaited { context.awaits.storage = true }
        self.deliver(message, to: session, receiver: receiver, isShared: false, &context)
    }

    /// Reassigns the undelivered group messages of a session that is ending to other members.
    ///
    /// The session's routes have been removed by then, so it is not chosen again.
    func redistribute(_ session: Session) {
        guard !session.state.shares.isEmpty, !session.clientID.holdsJobs || session.cutover != nil else { return }
        self.shard.enterTable()
        var unassigned = ByteBuffer()
        session.state.queue.forEachUndelivered { share, record in
            guard let filter = session.state.shares.filter(share), let message = MessageRecord.read(record) else {
                return
            }
            if message.id.isWill, !self.shard.wills.admit(message.id, isOwn: true) { return }
            let request = self.shareRequest(message)
            var context = PublishContext()
            self.beginMessage()
            let hasMember: Bool = self.deliverToGroup(message, filter, request, &context)
            if !hasMember, session.cutover != nil {
                NamedGroups.append(message, forGroup: filter, key: request.key, to: &unassigned)
            } else if !hasMember, message.qos != .atMostOnce {
                self.shard.drops.noteDiscarded(of: session, .groupEnded)
            }
            self.forwardShares(message, key: request.key, hops: 0, &context)
        }
        // Keep the messages for which no member was found. A migrating session has not ended, so it is still a member,
        // although possibly on a node that this one cannot reach.
        if unassigned.readableBytes > 0 { _ = self.keepUnassigned?(unassigned) }
        self.shard.flushes.flushOverdue()
    }

    /// - Returns: whether there is a member.
    private func deliverToGroup(
        _ message: MessageView,
        _ filter: [UInt8],
        _ request: ShareChooser.Request,
        _ context: inout PublishContext
    ) -> Bool {
        guard let group = self.reader.group(filter) else { return false }
        let ready: Route? = message.hasOnlyTime ? self.chooseReadyMember(ofGroup: group, filter, request) : nil
        guard let member = ready ?? self.chooseMember(ofGroup: group, request) else { return false }
        self.publishSerial &+= 1
        self.deliverToMember(message, by: member, ofGroup: group, &context)
        self.finish(message, &context)
        return true
    }

    // MARK: Between nodes

    /// Notes that a peer gets the current message for one of its members of a group.
    func noteShare(_ message: MessageView, atPeer route: Route, ofGroup group: UInt32) {
        var receiver = CrossShardBuffer.Receiver(route, message: message)
        receiver.subscriptionIdentifier = 0
        receiver.share = route.online == 0 && route.offline == .unreachable ? Self.shareOfUnreachable : 0
        self.remoteShares.append((receiver, group))
    }

    /// A value of `CrossShardBuffer.Receiver.share`: the member's node is unreachable, and was chosen because there is
    /// no other.
    private static let shareOfUnreachable: UInt16 = 1

    /// Sends the current message to the peers that were chosen for groups, one copy each. That copy names the groups,
    /// and is only for their members. Ordinary subscribers get a separate copy, at their own QoS.
    func forwardShares(_ message: MessageView, key: UInt32, hops: UInt8, _ context: inout PublishContext) {
        guard !self.remoteShares.isEmpty else { return }
        var shares = self.remoteShares
        self.remoteShares.removeAll(keepingCapacity: true)
        var names = self.shard.buffers.take()
        defer { self.shard.buffers.recycle(names) }
        while var receiver = shares.first?.receiver {
            NamedGroups.begin(key: key, hops: hops + 1, in: &names)
            for share in shares where share.receiver.slot == receiver.slot {
                NamedGroups.add(self.reader.filter(ofGroup: share.group), to: &names)
                receiver.qos = max(receiver.qos, share.receiver.qos)
                receiver.isAwaited = receiver.isAwaited || share.receiver.isAwaited
            }
            shares.removeAll { $0.receiver.slot == receiver.slot }
            names.withUnsafeReadableBytes { names in
                var copy = message
                copy.groups = names
                copy.qos = receiver.qos
                copy.stamp = 0
                self.publishSerial &+= 1
                self.add(receiver, of: copy, toShard: Shard.linkShard, &context)
                self.finish(copy, &context)
            }
        }
    }

    /// Delivers a message that a peer sent for groups with members on this node. If a group no longer has a local
    /// member, this node chooses a member on another node.
    ///
    /// - Parameter isOwnFirst: whether local members are preferred. It is false for a message that this node reassigns.
    /// - Returns: what must happen before the peer may delete the message.
    @discardableResult
    func publishToGroups(_ message: MessageView, isOwnFirst: Bool) -> AckRequirements {
        guard let groups = NamedGroups(message.groups) else { return AckRequirements() }
        var context = PublishContext()
        self.shard.enterTable()
        self.beginMessage()
        var message = message
        message.groups = UnsafeRawBufferPointer(start: nil, count: 0)
        let payload: SharedPayload? = message.sharePayload(among: groups.filters.count)
        defer { withExtendedLifetime(payload) {} }
        var unassigned = ByteBuffer()
        for filter in groups.filters {
            var request = ShareChooser.Request(key: groups.key, isOwnOnly: true, isForwarded: isOwnFirst)
            if isOwnFirst, self.deliverToGroup(message, filter, request, &context) { continue }
            if self.replicatedShares?.withhold(message, for: filter, key: groups.key) == true { continue }
            request.isOwnOnly = groups.hops >= NamedGroups.hopsMax
            if self.deliverToGroup(message, filter, request, &context) || message.qos == .atMostOnce { continue }
            NamedGroups.append(message, forGroup: filter, key: groups.key, to: &unassigned)
        }
        self.forwardShares(message, key: groups.key, hops: groups.hops, &context)
        if unassigned.readableBytes > 0, self.keepUnassigned?(unassigned) == true, self.shared.storage != nil {
            context.awaits.storage = true
        }
        self.shard.flushes.flushOverdue()
        return context.awaits
    }

    /// Gives the withheld group messages to members on other nodes, once this promoted replica's primary counts as
    /// dead.
    func releaseWithheldShares() {
        guard let records = self.replicatedShares?.release() else { return }
        self.shard.beginTick()
        self.publishToGroups(records)
    }

    /// - Parameter records: records that name groups, each preceded by its length.
    func publishToGroups(_ records: ByteBuffer) {
        records.withUnsafeReadableBytes { bytes in
            _ = MessageRecord.forEach(in: bytes) { message in
                if message.id.isWill, !self.shard.wills.admit(message.id, isOwn: true) { return }
                self.publishToGroups(message, isOwnFirst: false)
            }
        }
    }

    /// Reassigns a group's message if its peer was lost after it had been chosen. Returns whether it did.
    func redispatches(_ message: MessageView, for receiver: CrossShardBuffer.Receiver) -> Bool {
        guard message.groups.count > 0 else { return false }
        let outlet = self.outlets[Int(receiver.slot)]
        guard outlet == nil || (outlet?.isAbsent == true && receiver.share != Self.shareOfUnreachable) else {
            return false
        }
        var records = ByteBuffer()
        MessageRecord.appendWithLength(message, qos: message.qos, to: &records)
        self.redispatch(records)
        return true
    }

    /// Reassigns messages to other members of their groups, because the peer that they were for has gone.
    ///
    /// - Parameter records: records that name groups, each preceded by its length.
    func redispatch(_ records: ByteBuffer) {
        let mailbox = self.shared.mailboxes[self.shard.index]
        // Wait until the peer's routes are removed, or it would be chosen again.
        self.shared.routes.apply([], quiesced: { mailbox.post(.command { $0.delivery.publishToGroups(records) }) })
    }
}
