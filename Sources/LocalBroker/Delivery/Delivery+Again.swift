import Protocol
import Synchronization

/// QoS 2 messages that an earlier process of this broker took, and that a client sends again.
extension Delivery {
    /// Sends such a message to the peers, and to the sessions that are here only since then: they may not have got it. The
    /// other sessions here have it already, as it was stored for them.
    func publishAgain(_ message: MessageView, from source: Connection) {
        var message = message
        self.identify(&message)
        var context = PublishContext()
        self.describePublisher(source, source.session, in: &context)
        if message.retain { self.retainAgain(&message, &context) }
        self.shard.enterTable()
        self.reader.match(topic: message.topic, into: &self.matches)
        self.publishSerial &+= 1
        self.beginMessage()
        self.beginJoining()
        let question = self.shareQuestion(message, context)
        for index in 0..<self.matches.runCount {
            for route in self.matches[index] {
                if route.subscriber.isGroup {
                    self.shareAgain(message, group: route.subscriber.slot, question, &context)
                } else if route.subscriber.isPeer {
                    self.deliverToPeer(message, by: route, &context)
                } else if route.options.mayMissRepeated {
                    self.deliverAgain(message, by: route, &context)
                }
            }
        }
        self.finish(message, &context)
        self.deliverJoined(message, &context)
        self.forwardShares(message, key: question.key, hops: 0, &context)
        self.shard.flushes.flushOverdue()
        if let reason = context.stall { source.stall(reason) }
    }

    private func deliverAgain(_ message: MessageView, by route: Route, _ context: inout PublishContext) {
        let receiver = Outbox.Receiver(route, message: message)
        let shard = Int(route.subscriber.shard)
        guard shard == self.shard.index else {
            return self.add(receiver, of: message, toShard: shard, &context)
        }
        guard let session = self.sessions[slot: receiver.slot],
            !route.options.noLocal || ObjectIdentifier(session) != context.publisher
        else { return }
        self.join(receiver, session: session)
    }

    /// Retained stores become equal by themselves, but the peers' subscribers must get the message too. If another
    /// message has been retained for the topic since, this one is sent as an ordinary one.
    private func retainAgain(_ message: inout MessageView, _ context: inout PublishContext) {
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

    /// Sends a group's message to a peer or to a member that is here only since then, unless another member here has got it.
    /// That is known only with the strategy `local`, which prefers this node's members.
    private func shareAgain(
        _ message: MessageView,
        group: UInt32,
        _ question: ShareChooser.Question,
        _ context: inout PublishContext
    ) {
        if self.shareChooser.strategy == .local,
            self.groupsServedBefore.contains(FilterKey(self.reader.filter(ofGroup: group)))
        {
            return
        }
        let members = self.reader.members(ofGroup: group)
        let present = members.present.filter(\.options.mayMissRepeated)
        let away = members.away.filter(\.options.mayMissRepeated)
        let route = present.withUnsafeBufferPointer { present in
            away.withUnsafeBufferPointer { away in
                self.shareChooser.choose(
                    ShareMembers(present: present, away: away, peers: members.peers),
                    ofGroup: group,
                    question,
                    hashes: { self.shared.nodeHashes.withLock { $0 } },
                    keepsUp: { _ in true }
                )
            }
        }
        guard let route else { return }
        self.deliverToMember(message, by: route, ofGroup: group, &context)
    }
}
