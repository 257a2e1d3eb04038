import NIOCore
import Protocol
import Synchronization

/// Routes jobs that were first queued for another member. Their `PublicationTime` is the time of that first queuing.
extension Delivery {
    /// Whether a group has members that can accept jobs.
    enum GroupDemand {
        case ready
        /// Members are connected, but have enough jobs for now.
        case busy
        case offline
        case noMembers
    }

    /// Whether members other than `holder` can accept jobs. The shard must have called `enterTable`.
    func demand(ofGroup filter: [UInt8], excluding holder: SubscriberID) -> GroupDemand {
        guard let group: UInt32 = self.reader.group(filter) else { return .noMembers }
        let members: ShareMembers = self.reader.members(ofGroup: group)
        let connected: [Route] = self.connected(members).filter { $0.subscriber != holder }
        if !connected.isEmpty {
            let isOffline = !members.present.contains { $0.subscriber == holder }
            return connected.contains { self.isReady($0, filter, forOfflineMember: isOffline) } ? .ready : .busy
        }
        return members.peers.isEmpty && members.offline.allSatisfy { $0.subscriber == holder } ? .noMembers : .offline
    }

    private func connected(_ members: ShareMembers) -> [Route] {
        members.present
            + members.peers.filter { $0.online > 0 && !self.shared.unlinkedPeers.contains($0.subscriber.slot) }
    }

    private func isReady(_ route: Route, _ filter: [UInt8], forOfflineMember: Bool) -> Bool {
        guard route.subscriber.isPeer else {
            return !self.shared.busyMembers.isBusy(route.subscriber, forOfflineMember: forOfflineMember)
        }
        let peer: PeerSlot = route.subscriber.slot
        return !self.shared.congestedPeers.contains(peer) && !self.shared.pressure.isBusy(group: filter, at: peer)
    }

    /// Chooses a connected member that has room for the job; nil if the job must wait.
    func chooseReadyMember(
        ofGroup group: UInt32,
        _ filter: [UInt8],
        _ request: ShareChooser.Request,
        excluding holder: SubscriberID? = nil
    ) -> Route? {
        var candidates: [Route] = self.connected(self.reader.members(ofGroup: group))
        let isOffline = !candidates.contains { $0.subscriber == holder }
        candidates.removeAll { $0.subscriber == holder || request.isOwnOnly && $0.subscriber.isPeer }
        let hasAffinity: Bool = self.shareChooser.hasAffinity
        if !hasAffinity { candidates.removeAll { !self.isReady($0, filter, forOfflineMember: isOffline) } }
        let route: Route? = self.choose(
            among: candidates,
            areConnected: true,
            ofGroup: group,
            request,
            inTurn: !hasAffinity
        )
        return route.flatMap { self.isReady($0, filter, forOfflineMember: isOffline) ? $0 : nil }
    }

    /// Chooses a member while none is connected; nil if the job must wait.
    func chooseOfflineMember(ofGroup group: UInt32, excluding holder: SubscriberID) -> Route? {
        let members: ShareMembers = self.reader.members(ofGroup: group)
        var candidates: [Route] = members.offline.filter { $0.subscriber != holder }
        for peer in members.peers where !self.shared.congestedPeers.contains(peer.subscriber.slot) {
            candidates.append(self.shared.unlinkedPeers.contains(peer.subscriber.slot) ? peer.unreachable : peer)
        }
        return self.choose(among: candidates, areConnected: false, ofGroup: group, ShareChooser.Request(), inTurn: true)
    }

    private func choose(
        among candidates: [Route],
        areConnected: Bool,
        ofGroup group: UInt32,
        _ request: ShareChooser.Request,
        inTurn: Bool
    ) -> Route? {
        let hashes: () -> ShareChooser.NodeHashes = { self.shared.nodeHashes.withLock { $0 } }
        let none = UnsafeBufferPointer<Route>(start: nil, count: 0)
        // The chooser copies the route that it returns.
        return candidates.filter { !$0.subscriber.isPeer }.withUnsafeBufferPointer { own in
            candidates.filter(\.subscriber.isPeer).withUnsafeBufferPointer { (peers) -> Route? in
                let members = ShareMembers(
                    present: areConnected ? own : none,
                    offline: areConnected ? none : own,
                    peers: peers
                )
                return inTurn
                    ? self.jobChooser.choose(members, ofGroup: group, request, hashes: hashes, keepsUp: { _ in true })
                    : self.shareChooser.choose(members, ofGroup: group, request, hashes: hashes, keepsUp: { _ in true })
            }
        }
    }

    /// Gives a job to a member. This tick's `StoragePromise` and `PeerPromise` cover the job, even if the member's
    /// session is not persistent.
    func move(_ job: MessageView, to member: Route, ofGroup group: UInt32, key: UInt32) {
        var member: Route = member
        if member.subscriber.isPeer { member.options.isPersistent = true }
        self.beginMessage()
        self.publishSerial &+= 1
        var context = PublishContext()
        self.deliverToMember(job, by: member, ofGroup: group, &context)
        self.finish(job, &context)
        self.forwardShares(job, key: key, hops: 0, &context)
    }

    /// Queues a message for a member of its group.
    @inline(never)
    func enqueueJob(
        _ message: MessageView,
        for session: Session,
        _ options: SendOptions,
        _ context: inout PublishContext
    ) {
        self.enqueue(message, for: session, options, &context)
        if session.connection == nil {
            self.shard.jobs.onJob(options.share, for: session)
        } else if session.isSaturated {
            self.shard.busyMembers.onJobs(for: session, areMoved: message.hasOnlyTime)
        }
    }

    /// Reassigns a message that had already been routed to a member when the member lost its permission.
    func reassign(_ message: MessageView, share: UInt16, of session: Session) {
        guard let filter: [UInt8] = session.state.shares.filter(share),
            session.state.occasional.suspendedShares.contains(FilterKey(filter))
        else { return }
        var records = ByteBuffer()
        NamedGroups.append(message, forGroup: filter, key: 0, to: &records)
        self.redispatch(records)
    }
}
