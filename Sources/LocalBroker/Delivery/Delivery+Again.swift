import Protocol
import Synchronization

/// QoS 2 messages that an earlier process of this broker took, and that a client sends again.
extension Delivery {
    /// Sends such a message to the peers, and to the sessions that are here only since then: they may not have got it. The
    /// other sessions here have it already, as it was stored for them.
    func publishAgain(_ message: MessageView, from source: Connection) {
        var message = message
        self.identify(&message)
        self.nodeAtHand = Crossing.ownOrigin
        if message.retain { self.retainAgain(&message, from: source) }
        self.shard.enterTable()
        self.reader.match(topic: message.topic, into: &self.matches)
        self.publishSerial &+= 1
        self.beginMessage()
        self.beginJoining()
        let question = self.shareQuestion(message, publisher: source.session, scope: .everyone)
        var touched: UInt64 = 0
        for index in 0..<self.matches.runCount {
            for route in self.matches[index] {
                if route.subscriber.isGroup {
                    self.shareAgain(message, group: route.subscriber.slot, question, from: source, touched: &touched)
                } else if route.subscriber.isPeer {
                    self.deliverToPeer(message, by: route, from: source, scope: .everyone, touched: &touched)
                } else if route.options.mayMissRepeated {
                    self.deliverAgain(message, by: route, from: source, touched: &touched)
                }
            }
        }
        self.finish(message, touched: touched)
        self.deliverJoined(message)
        self.forwardShares(message, from: source, key: question.key, hops: 0)
        self.shard.flushOverdue()
        if let reason = self.stallRequest.take() { source.stall(reason) }
    }

    private func deliverAgain(
        _ message: MessageView,
        by route: Route,
        from source: Connection,
        touched: inout UInt64
    ) {
        let receiver = Outbox.Receiver(route, message: message)
        let shard = Int(route.subscriber.shard)
        guard shard == self.shard.index else {
            return self.add(receiver, of: message, from: source, toShard: shard, touched: &touched)
        }
        guard let session = self.slots[Int(receiver.slot)], !route.options.noLocal || session !== source.session
        else { return }
        self.join(receiver, session: session)
    }

    /// Retained stores become equal by themselves, but the peers' subscribers must get the message too. If another
    /// message has been retained for the topic since, this one is sent as an ordinary one.
    private func retainAgain(_ message: inout MessageView, from source: Connection) {
        let payload = message.payload
        let entry = self.shared.retained.message(topic: message.topic, nowMilliseconds: self.shard.nowMilliseconds)
        let isSame = entry?.withRecord { MessageRecord.read($0)?.payload.elementsEqual(payload) } == true
        guard let entry, isSame else {
            message.retain = false
            return
        }
        message.stamp = entry.stamp.rawValue
        self.forwardToAllPeers(message, from: source)
    }

    /// Sends a group's message to a peer or to a member that is here only since then, unless another member here has got it.
    /// That is known only with the strategy `local`, which prefers this node's members.
    private func shareAgain(
        _ message: MessageView,
        group: UInt32,
        _ question: ShareChooser.Question,
        from source: Connection,
        touched: inout UInt64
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
        self.deliverToMember(message, by: route, ofGroup: group, from: source, touched: &touched)
    }
}
