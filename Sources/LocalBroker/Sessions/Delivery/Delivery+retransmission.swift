import Protocol
import Synchronization

/// Handles a client's retransmission of a QoS 2 message that an earlier process of this broker had accepted.
extension Delivery {
    /// Sends the message to the peers, and to the sessions that have arrived since the restart, because these may lack
    /// it. The other local sessions already have it in their stored queues.
    func publishRetransmission(_ message: MessageView, from source: Connection) {
        var message = message
        self.identify(&message)
        var context = PublishContext()
        self.describePublisher(source, source.session, in: &context)
        if message.retain { self.retainRetransmission(&message, &context) }
        self.shard.enterTable()
        self.reader.match(topic: message.topic, into: &self.matches)
        self.publishSerial &+= 1
        self.beginMessage()
        self.beginJoining()
        let request = self.shareRequest(message, context)
        for index in 0..<self.matches.runCount {
            for route in self.matches[index] {
                if route.subscriber.isGroup {
                    self.shareRetransmission(message, group: route.subscriber.slot, request, &context)
                } else if route.subscriber.isPeer {
                    self.deliverToPeer(message, by: route, &context)
                } else if route.options.mayMissRepeated {
                    self.deliverRetransmission(message, by: route, &context)
                }
            }
        }
        self.finish(message, &context)
        self.deliverJoined(message, &context)
        self.forwardShares(message, key: request.key, hops: 0, &context)
        self.shard.flushes.flushOverdue()
        if let reason = context.stall { source.stall(reason) }
    }

    private func deliverRetransmission(_ message: MessageView, by route: Route, _ context: inout PublishContext) {
        let receiver = CrossShardBuffer.Receiver(route, message: message)
        let shard = Int(route.subscriber.shard)
        guard shard == self.shard.index else {
            return self.add(receiver, of: message, toShard: shard, &context)
        }
        guard let session = self.sessions[slot: receiver.slot],
            !route.options.noLocal || ObjectIdentifier(session) != context.publisher
        else { return }
        self.join(receiver, session: session)
    }

    /// Forwards a retained message to all peers. Their retained stores converge anyway, but their subscribers must get
    /// the message too. If another value has been retained for the topic since, the message is sent as an ordinary one.
    private func retainRetransmission(_ message: inout MessageView, _ context: inout PublishContext) {
        let payload = message.payload
        let entry = self.shared.retained.message(topic: message.topic, nowMilliseconds: self.shard.nowMilliseconds)
        let isSame = entry?.withRecord { MessageRecord.read($0)?.payload.elementsEqual(payload) } == true
        guard let entry, isSame else {
            message.retain = false
            return
        }
        message.stamp = entry.stamp.rawValue
        self.forwardToAllPeers(message, &context)
    }

    /// Sends a group's message to a peer or to a member that has arrived since the restart, unless a local member has
    /// already received it. A local member is known to have received it only with the strategy `local`, which prefers
    /// this node's members.
    private func shareRetransmission(
        _ message: MessageView,
        group: UInt32,
        _ request: ShareChooser.Request,
        _ context: inout PublishContext
    ) {
        if self.shareChooser.strategy == .local,
            self.groupsServedBefore.contains(FilterKey(self.reader.filter(ofGroup: group)))
        {
            return
        }
        let members = self.reader.members(ofGroup: group)
        let present = members.present.filter(\.options.mayMissRepeated)
        let offline = members.offline.filter(\.options.mayMissRepeated)
        let route = present.withUnsafeBufferPointer { present in
            offline.withUnsafeBufferPointer { offline in
                self.shareChooser.choose(
                    ShareMembers(present: present, offline: offline, peers: members.peers),
                    ofGroup: group,
                    request,
                    hashes: { self.shared.nodeHashes.withLock { $0 } },
                    keepsUp: { _ in true }
                )
            }
        }
        guard let route else { return }
        self.deliverToMember(message, by: route, ofGroup: group, &context)
    }
}
