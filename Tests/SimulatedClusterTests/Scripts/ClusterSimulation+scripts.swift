import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// Runs a `Script`.
extension ClusterSimulation {
    struct Roles {
        var primary: VirtualNode
        var replicaNode: VirtualNode
        var third: VirtualNode
    }

    func play(_ script: Script) {
        self.isBusy = false
        let primary = self.nodes[0]
        guard script != .deathAfterJoin else { return self.die(primary, afterJoinOf: self.nodes[1]) }
        guard script != .healthyPair else { return self.stayHealthy(primary, self.nodes[1]) }
        self.wait("each node has a backup") {
            !self.hasReplicas || self.nodes.allSatisfy { self.replicaNode(of: $0) != nil }
        }
        let partner: VirtualNode? = self.hasReplicas ? self.replicaNode(of: primary) : self.nodes[1]
        guard let replicaNode = partner,
            let third = self.nodes.first(where: { $0 !== primary && $0 !== replicaNode })
        else { return }
        let roles = Roles(primary: primary, replicaNode: replicaNode, third: third)
        switch script {
        case .deathAfterJoin, .healthyPair: break
        case .staggeredRestart: self.restartOneByOne()
        case .isolatedRestart: self.restartBehindPartition(roles)
        case .deepOutbox: self.exceedLinkBacklog(roles, seconds: 0)
        case .longPartition: self.exceedLinkBacklog(roles, seconds: 32 * 60)
        case .migrationPastOutbox: self.migrateBeforeOutboxDrains(roles)
        case .outboxFailover: self.loseDiskWithOutbox(roles)
        case .deathBeforeAdoption: self.dieBeforeAdoption(roles)
        case .oldReplica, .abandonedReplica: self.promoteOldReplica(roles, isRestarted: script == .oldReplica)
        case .unresponsiveBystander: self.acknowledgeBesideUnresponsiveNode(roles)
        case .acknowledgedAfterMigration: self.acknowledgeAfterMigration(roles)
        case .unannouncedConnection: self.restartWithUnannouncedConnection(roles)
        case .restartAfterAdoption: self.restartAfterAdoption(roles)
        case .arrivingMember: self.dieWithArrivingMember(roles)
        case .departingMember: self.dieWithDepartingMember(roles)
        case .willAfterFalseWill: self.publishWillAfterFalseOne(roles)
        case .cleanStartBeforeAdoption: self.cleanStartBeforeAdoption(roles)
        case .returnAfterEndedCopy: self.returnAfterEndedCopy(roles)
        case .twoProvisionalCopies: self.mergeTwoProvisionalCopies()
        case .migrationDuringMergeWait: self.migrateDuringMergeWait(roles)
        case .departureDuringMergeWait: self.departDuringMergeWait(roles)
        case .arrivalBetweenRestarts: self.arriveBetweenRestarts(roles)
        case .jobInBothCopies: self.moveJobOfAdoptedCopy(roles)
        case .deathAfterFalsePromotion: self.dieAfterFalsePromotion(roles)
        case .jobsForEmptyNode: self.sendJobsToRestartedNode(roles)
        case .migrationToReleasedMember: self.migrateToReleasedMember(roles)
        case .restartBesideUnseenPromotion: self.restartBesideUnseenPromotion(roles)
        case .replacedWorkers: self.replaceWorkers(roles)
        case .deathDuringJobTransfer: self.dieDuringJobTransfer(roles)
        case .presumedWills: self.outlastWills(roles)
        case .retainedConflict: self.writeOnBothSides(roles)
        case .receiptOnFailingDisk: self.migrateWithUnstoredReceipt(roles)
        case .willDuringStartup: self.restartWithDelayedWill(roles)
        case .promotionOnFailingDisk: self.promoteOnFailingDisk(roles)
        case .jobsAfterMissedDeparture: self.missDeparture(roles)
        case .jobsAfterUnwitnessedDeparture: self.loseWitnessesOfDeparture(roles)
        case .jobsAfterMissedFailover: self.missFailover(roles)
        case .jobsForUnreachableMember: self.forwardJobsWithoutMember(roles)
        case .retainedValueOnlyInQueue: self.keepRetainedValueInQueue(roles)
        case .rivalPromotions: self.promoteTwice(roles)
        case .willBehindReplay: self.replayAheadOfWill(roles)
        case .restartDuringPromotion: self.restartDuringPromotion(roles)
        case .healAfterExpiredBacklog: self.healAfterExpiredBacklog(roles)
        case .healDuringResumedAdoption: self.healDuringResumedAdoption(roles)
        case .returnToFailingDisk: self.returnToFailingDisk(roles)
        case .powerLossAfterConnAck: self.losePowerAfterConnAck(roles)
        case .willOnUnconfirmedLink: self.losePowerWithUnconfirmedWill(roles)
        case .willDuringAdoption: self.dieWhileAdoptingWill(roles)
        case .willFromOldReplica: self.publishWillFromOldReplica(roles)
        case .willOfInterruptedPromotion: self.interruptPromotionAfterWill(roles)
        case .jobsForFinishedPromotion: self.sendJobsToUnreachablePromotion(roles)
        case .deathAfterResumption: self.dieAfterResumption(roles)
        case .lostBatch: self.loseBatch(roles)
        case .deathBeforeReplication: self.dieWhilePublishing(roles, partitionedFrom: replicaNode)
        case .deathBeforeAcknowledgement: self.dieWhilePublishing(roles, partitionedFrom: third)
        case .deathOfSource: self.dieAsSource(roles)
        case .deathOfDestination: self.dieAsDestination(roles)
        case .changeOfSides: self.changeSides(roles)
        case .migrationBeforePartition: self.migrateBeforePartition(roles)
        case .staleReplicaPromoted: self.promoteStaleReplica(roles)
        case .formerReplicaNode: self.changeReplicaNodes(roles)
        case .lostMarker: self.loseMarker(roles)
        case .earlyMarker: self.markEarly(roles)
        case .lostResponse: self.loseResponse(roles)
        case .migratedMember: self.migrateMember(roles)
        case .groupsAtDeath, .groupsInPartition, .groupsInLongOutage: self.publishToGroups(roles, script)
        case .deathBeforeDelivery: self.dieBeforeDelivery(roles)
        case .deathBeforeRelease: self.dieBeforeRelease(roles)
        case .rollbackWithoutStorage: self.rollBackAfterDelivery(roles)
        case .outageDuringAdoption: self.loseHostDuringAdoption(roles)
        case .briefReturn: self.returnBriefly(roles)
        case .joinBeforeDetection: self.joinBeforeDetection(roles)
        case .startBesidePromotion: self.startBesidePromotedReplica(roles, stallSeconds: 7)
        case .promotionOutlastsStartup: self.startBesidePromotedReplica(roles, stallSeconds: 20)
        case .promotionFoundAfterStartup: self.findPromotedReplicaAfterStartup(roles)
        case .promotionFoundAtStartup: self.findPromotedReplicaDuringStartup(roles)
        case .unreplicatedMigration: self.dieAfterMigration(roles, partitionedFrom: replicaNode)
        case .unconfirmedMigration: self.dieAfterMigration(roles, partitionedFrom: third)
        case .claimBeforeLink, .restartBeforeLink, .deathInPartition: self.promoteUnseen(roles, script)
        case .returnDuringClaim: self.returnDuringClaim(roles)
        case .connectedBehindPartition: self.stayConnectedBehindPartition(roles)
        case .repeatedPartitions: self.repeatPartitions(roles)
        case .unsubscribeBehindPartition: self.unsubscribeBehindPartition(roles)
        case .deathDuringMerge: self.dieDuringMerge(roles)
        case .cleanStartBehindPartition: self.cleanStartBehindPartition(roles)
        case .acknowledgedBeforeDetection: self.acknowledgeBeforeDetection(roles)
        case .drainDuringStall: self.drainDuringStall(roles)
        case .failureAfterDrain: self.failAfterDrain(roles)
        case .joinDuringLongOutage: self.joinDuringLongOutage(roles)
        case .orderlyRestarts, .slowOrderlyRestarts: self.restartInOrder(roles, isSlow: script.isLong)
        case .willsAfterStall: self.resumeWithWills(roles)
        case .willsBehindPartition: self.publishWillsBehindPartition(roles)
        case .willsAfterRestart, .willsAfterUnreplicatedRestart: self.restartWithWills(roles)
        case .frozenUnrelatedNode: self.freezeUnrelatedNode(roles)
        case .abandonedConnect: self.abandonConnects(roles)
        case .reconnectStorm: self.reconnectAtOnce(roles)
        case .lateRefutation: self.refuteWillsLate(roles)
        case .willOnDelayedLink: self.delayWillDuringTakeover(roles)
        case .backlogAfterMigration: self.migrateBothWays(roles)
        case .migrationAroundHeal: self.migrateAroundHeal(roles)
        case .delayedForwarding: self.delayForwarding(roles)
        case .manyResidualQueues: self.migrateBeyondResidualQueueLimit(roles)
        case .residualQueueFailover: self.failWithResidualQueue(roles, path: [replicaNode])
        case .residualQueueRestart: self.failWithResidualQueue(roles, path: [replicaNode], restarts: true)
        case .residualQueueBesideSession: self.failWithResidualQueue(roles, path: [replicaNode, primary])
        case .residualQueueAfterCleanStart: self.cleanStartWithResidualQueue(roles)
        case .residualQueueAtStop: self.stopWithResidualQueue(roles)
        case .unconfirmedBacklog: self.failWhileForwarding(roles, path: [replicaNode], forwarder: primary)
        case .brokenChain: self.failWhileForwarding(roles, path: [replicaNode, primary], forwarder: replicaNode)
        case .deathDuringDeferral: self.dieDuringDeferral(roles)
        case .subscriptionOnLossyLink: self.subscribeOnLossyLink(roles)
        case .slowSubscriber: self.outpaceSubscriber(roles)
        case .deathAfterLazyWrite: self.dieAfterLazyWrite(roles)
        }
        self.runUntilViolation(milliseconds: 3_000)
        for client in self.regularClients {
            client.offlineUntil = 0
            if client.node == nil { self.connect(client, to: third, closingFirst: true) }
        }
        self.runUntilViolation(milliseconds: 1_000)
    }

    // MARK: The scripts

    private func die(_ primary: VirtualNode, afterJoinOf second: VirtualNode) {
        self.run(milliseconds: 3_000)
        let client = self.join(primary, subscribing: ["t/0"])
        // Wait for a random time, so that the timers of the two nodes can be due in either order.
        self.time.run(until: self.time.now + self.random(0...200))
        self.start(second)
        self.wait("the first node has a backup", stepMilliseconds: 1) {
            self.replicaNode(of: primary) != nil && second.process?.hub.isInSync == true
        }
        // Replication must have started by now. A real node takes time to promote a replica, and if it is alone by then
        // and has not started replication, its clients do not wait for the promotion.
        if second.process?.failover.hasReplicas(primary.name) != true {
            self.reportViolation("the backup has not begun with copies")
        }
        self.end(primary, notifiesPeers: true)
        self.move(client, to: second)
        self.runUntilViolation(milliseconds: 3_000)
    }

    private func loseBatch(_ roles: Roles) {
        self.join(roles.primary, subscribing: ["t/0"]).drop()
        let publisher = self.join(roles.primary, isPersistent: false)
        // The periodic comparison, which covers one table each second, could repair the replica and so hide a lost
        // batch. Wait for a random time to vary the table that is compared next.
        self.time.run(until: self.time.now + self.random(0...6_000))
        self.network.partition(roles.primary.site, roles.replicaNode.site)
        self.send(3, by: publisher)
        self.run(milliseconds: 300)
        for link in self.network.live
        where link.initiator == roles.primary.site && link.acceptor == roles.replicaNode.site {
            link.reset(initiator: true, acceptor: true)
        }
        self.network.healAll()
        self.run(milliseconds: 500)
        self.send(1, by: publisher)
        self.wait("all is acknowledged") { !publisher.hasUnacknowledged }
        self.end(roles.primary, notifiesPeers: true)
    }

    private func dieWhilePublishing(_ roles: Roles, partitionedFrom node: VirtualNode) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        subscriber.drop()
        self.join(roles.third, subscribing: ["t/0"])
        let publishers = [self.join(roles.primary), self.join(roles.third)]
        self.network.partition(roles.primary.site, node.site)
        for publisher in publishers { self.send(3, by: publisher) }
        self.run(milliseconds: 500)
        self.end(roles.primary, notifiesPeers: true)
        self.network.healAll()
        self.run(milliseconds: 500)
        self.move(subscriber, to: roles.third)
        self.move(publishers[0], to: roles.third)
    }

    private func dieAsSource(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.replicaNode, isPersistent: false)
        self.network.partition(roles.third.site, roles.primary.site)
        self.connect(subscriber, to: roles.replicaNode, closingFirst: true)
        self.run(milliseconds: 400)
        self.send(3, by: publisher)
        self.wait("all is acknowledged") { !publisher.hasUnacknowledged }
        self.end(roles.primary, notifiesPeers: true)
        self.send(3, by: publisher)
        self.network.healAll()
    }

    private func dieAsDestination(_ roles: Roles) {
        self.join(roles.third, isPersistent: false, subscribing: ["t/0"])
        let publisher = self.join(roles.third)
        self.connect(publisher, to: roles.primary, closingFirst: true)
        self.wait("the session has come", stepMilliseconds: 0.005) {
            roles.primary.process?.session(of: publisher.clientID)?.connection != nil
        }
        self.network.partition(roles.primary.site, roles.replicaNode.site)
        self.wait("its client is connected") { publisher.isOnline }
        self.send(3, by: publisher)
        self.run(milliseconds: 1_500)
        self.end(roles.primary, notifiesPeers: true)
        self.network.healAll()
        self.move(publisher, to: roles.third)
    }

    private func changeSides(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        let near = self.join(roles.primary, isPersistent: false)
        let far = self.join(roles.replicaNode, isPersistent: false)
        self.isolate(roles.primary)
        self.send(5, by: far)
        self.runUntilViolation(milliseconds: 5_000)
        self.send(5, by: near)
        self.wait("a message has come", stepMilliseconds: 0.02) { !subscriber.unreleased.isEmpty }
        self.move(subscriber, to: roles.replicaNode)
    }

    private func migrateBeforePartition(_ roles: Roles) {
        let other = self.join(roles.primary, subscribing: ["t/0"])
        let subscriber = self.join(roles.third, subscribing: ["t/0"])
        let publisher = self.join(roles.replicaNode, isPersistent: false)
        self.connect(subscriber, to: roles.primary, closingFirst: true)
        self.wait("the session has come", stepMilliseconds: 0.005) {
            roles.primary.process?.session(of: subscriber.clientID)?.connection != nil
        }
        self.isolate(roles.primary)
        self.move(other, to: roles.replicaNode)
        self.run(milliseconds: 100)
        self.send(3, by: publisher)
        self.wait("all is acknowledged") { !publisher.hasUnacknowledged }
        self.network.healAll()
        self.membership.updateAllViews()
    }

    private func promoteStaleReplica(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        subscriber.drop()
        let publisher = self.join(roles.primary, isPersistent: false)
        self.isolate(roles.primary)
        self.runUntilViolation(milliseconds: 5_000)
        self.send(3, by: publisher)
        self.wait("all is acknowledged") { !publisher.hasUnacknowledged }
        self.end(roles.primary, notifiesPeers: true)
        self.network.healAll()
        self.move(subscriber, to: roles.replicaNode)
    }

    private func changeReplicaNodes(_ roles: Roles) {
        self.isolate(roles.replicaNode)
        self.wait("there is another backup") { self.replicaNode(of: roles.primary) === roles.third }
        self.join(roles.primary, subscribing: ["t/0"]).drop()
        let publisher = self.join(roles.primary, isPersistent: false)
        self.send(3, by: publisher)
        self.network.healAll()
        self.membership.updateAllViews()
        self.wait("all is acknowledged, and all are linked") { !publisher.hasUnacknowledged && self.isFullyLinked }
        self.end(roles.primary, notifiesPeers: true)
    }

    private func loseMarker(_ roles: Roles) {
        let subscriber = self.join(roles.replicaNode, subscribing: ["t/0"])
        for node in [roles.replicaNode, roles.third] { self.network.partition(roles.primary.site, node.site) }
        self.connect(subscriber, to: roles.third, closingFirst: true)
        self.run(milliseconds: 400)
        self.end(roles.primary, notifiesPeers: true)
        self.network.healAll()
        self.wait("the client has its session", milliseconds: 1_200) { subscriber.isOnline }
    }

    private func markEarly(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.third, isPersistent: false)
        self.network.partition(roles.third.site, roles.primary.site)
        self.send(3, by: publisher)
        self.run(milliseconds: 200)
        self.connect(subscriber, to: roles.replicaNode, closingFirst: true)
        self.run(milliseconds: 400)
        self.send(3, by: publisher)
        self.run(milliseconds: 200)
        self.membership.suspectFalsely(roles.third, by: roles.primary)
        self.run(milliseconds: 1)
        self.network.healAll()
        // Check the order here, because the general rules excuse reordering for a client that migrates while a running
        // node is declared dead.
        self.wait("the client has all messages", milliseconds: 3_000) {
            self.ledger.received(by: subscriber.index).count == 6
        }
        let order = self.ledger.clients[subscriber.index].received.map(\.message)
        if order != Array(0..<6) {
            self.report(order.count > 6 ? .duplicate : .reordering, since: 0, "\(subscriber.name) receives \(order)")
        }
    }

    private func loseResponse(_ roles: Roles) {
        // The claim waits for the client's last node, although the session there has ended.
        let client = self.join(roles.third, isPersistent: false)
        client.resumes = true
        client.drop()
        self.run(milliseconds: 500)
        self.network.partition(roles.third.site, roles.primary.site)
        self.connect(client, to: roles.primary, closingFirst: true)
        self.run(milliseconds: 400)
        self.membership.suspectFalsely(roles.primary, by: roles.third)
        self.run(milliseconds: 1)
        for link in self.network.live where link.initiator == roles.third.site && link.acceptor == roles.primary.site {
            link.reset(initiator: true, acceptor: true)
        }
        self.network.healAll()
        self.wait("the client is connected", milliseconds: 3_000) { client.isOnline }
    }

    private func migrateMember(_ roles: Roles) {
        let member = self.join(roles.primary, subscribing: ["$share/g/s/#"])
        member.drop()
        self.send(4, on: "s/0", by: self.join(roles.third, isPersistent: false))
        self.runUntilViolation(milliseconds: 1_000)
        self.join(roles.replicaNode, subscribing: ["$share/g/s/#"])
        self.network.partition(roles.primary.site, roles.replicaNode.site)
        self.move(member, to: roles.third)
        self.end(roles.primary, notifiesPeers: true)
        self.network.healAll()
    }

    private func publishToGroups(_ roles: Roles, _ script: Script) {
        self.join(roles.primary, isPersistent: false, subscribing: ["$share/g/s/1"])
        self.join(roles.primary, subscribing: ["$share/h/s/0"])
        self.join(roles.third, isPersistent: false, subscribing: ["$share/g/s/1", "$share/h/s/0"])
        let firstClient = self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.replicaNode, isPersistent: false)
        if script == .groupsInPartition {
            self.isolate(roles.primary)
        } else {
            self.end(roles.primary, notifiesPeers: script == .groupsAtDeath)
        }
        for topic in ["s/0", "s/1"] { self.send(10, on: topic, by: publisher) }
        self.runUntilViolation(milliseconds: 5_000)
        self.move(firstClient, to: roles.replicaNode)
        if script == .groupsInLongOutage { self.run(milliseconds: 31 * 60_000) }
    }

    // MARK: Shared steps

    func replicaNode(of node: VirtualNode) -> VirtualNode? {
        let name = node.process?.links.replication?.inSync.first?.name
        return self.nodes.first { $0.name == name }
    }

    func wait(
        _ what: String,
        milliseconds: Double = 15_000,
        stepMilliseconds: Double = 5,
        until condition: () -> Bool
    ) {
        let deadline = self.time.now + UInt64(milliseconds * 1e6)
        while self.broken == nil, !condition() {
            if self.time.now > deadline { self.reportViolation("not within \(Int(milliseconds)) ms: \(what)") }
            self.run(milliseconds: stepMilliseconds)
        }
    }

    /// Connects a new client, which reconnects only when the script tells it to, or when the script has ended.
    @discardableResult
    func join(
        _ node: VirtualNode,
        isPersistent: Bool = true,
        hasWill: Bool = false,
        reportsPresence: Bool = false,
        subscribing filters: [String] = []
    ) -> VirtualClient {
        let client = self.addClient(isPersistent: isPersistent)
        if hasWill { client.willDelaySeconds = 0 }
        client.reportsPresence = reportsPresence
        self.wishes[client.index] = filters.map { ($0, .exactlyOnce) }
        client.offlineUntil = self.time.now + 3_600_000_000_000
        let earlier = self.ledger.subscriptions.count
        self.move(client, to: node)
        self.wait("it is subscribed") {
            self.ledger.subscriptions.dropFirst(earlier).allSatisfy { $0.acknowledgedAt != nil }
        }
        self.run(milliseconds: 500)
        return client
    }

    func move(_ client: VirtualClient, to node: VirtualNode) {
        self.connect(client, to: node, closingFirst: true)
        self.wait("\(client.name) is connected") { client.isOnline }
    }

    func send(_ count: Int, on topic: String = "t/0", by client: VirtualClient) {
        for _ in 0..<count { self.publish(client, topic: topic, qos: .exactlyOnce, retain: false) }
    }

    func isolate(_ node: VirtualNode) {
        self.log("\(node.name) is cut off")
        self.hasUnresponsiveLinks = true
        for other in self.nodes where other !== node {
            self.network.partition(node.site, other.site)
            self.network.partition(other.site, node.site)
        }
        self.membership.updateAllViews()
    }
}
