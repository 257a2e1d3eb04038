import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// Courses of events that chance brings about too rarely. Three nodes have one backup each; the seed decides whether they have
/// disks, and how quick all is. All rules hold, and no death or cut excuses a lost message.
extension ClusterSimulation {
    enum Script: String, CaseIterable {
        /// Copies begin by themselves when a second node joins, and the first one dies as soon as it has a backup.
        case deathAfterJoin
        /// A batch is lost with the connection to the backup, and the node dies soon after.
        case lostBatch
        /// A node dies with messages that its backup has not got, of its own publisher and of another node's.
        case deathBeforeCopy
        /// A node dies with messages that its backup has, before their publisher has an answer.
        case deathBeforeAnswer
        /// A node dies while a session leaves it, and has confirmed messages from behind their marker.
        case deathOfOldOwner
        /// A node dies before its backup has a session that has come to it, whose client has published meanwhile.
        case deathOfNewOwner
        /// A client changes sides in a cut, in the middle of QoS 2 messages.
        case changeOfSides
        /// A node is cut off for a few seconds before its backup has a session that has come to it. Another session with the same
        /// filter leaves its copy.
        case moveBeforeCut
        /// A node goes on without a backup, dies, and is back after its old copy was opened.
        case oldCopy
        /// A node dies after it has changed backups, and the former one still has a copy.
        case formerBackup
        /// A node dies while a move between the two others waits for its marker.
        case lostMarker
        /// A marker reaches the new owner, and the old owner takes its sender for dead for a moment.
        case earlyMarker
        /// A node has answered a claim, and takes the one that asks for dead before the answer is there.
        case lostAnswer
        /// A node dies just after a member of a share group has left it, with messages that its copy still has.
        case movedMember
        /// Messages for share groups are on their way to a node that is killed.
        case groupsAtDeath
        /// The same, but the node is only cut off, and its copy is opened.
        case groupsInCut
        /// The same, but its host is gone for longer than others keep anything for it.
        case groupsInLongSilence
        /// A node dies with QoS 2 messages for a connected subscriber that are not yet replicated.
        case deathBeforeDelivery
        /// A node dies after receiving a PUBREC that is not yet replicated.
        case deathBeforeRelease
        /// The target of a migration dies before it has replicated the session, so the source must still have it.
        case unreplicatedMigration
        /// The target has replicated the session, but dies before the source learns of that.
        case unconfirmedMigration
        /// A client claims its session from a promoted replica that is not yet linked with the publisher's node.
        case claimBeforeLink
        /// A node restarts, with or without its data, before the publisher's node knows of its promoted replica.
        case restartBeforeLink
        /// A node that was declared dead returns while a client waits for its promoted replica.
        case returnDuringClaim
        /// A node dies while its replica node and the publisher's node have declared each other dead.
        case deathInPartition
        /// A client with a will stays connected to a node that is isolated for ten seconds.
        case connectedBehindPartition
        /// The node of an offline client is isolated three times in a row.
        case repeatedPartitions
        /// Clients unsubscribe at an isolated node while the other side has provisional copies of their sessions.
        case unsubscribeBehindPartition
        /// Clients end their sessions with Clean Start at an isolated node.
        case cleanStartBehindPartition
        /// A node dies before it has received the provisional copy that it is merging into its own session.
        case deathDuringMerge
        /// A client acknowledges messages before its node notices that it is isolated.
        case acknowledgedBeforeDetection
        /// A client drains its queue at the replica node while its own node is stalled.
        case drainDuringStall
        /// A client drains its queue at the replica node, which fails before the isolated node returns.
        case failureAfterDrain
        /// A client drains its queue and moves to a node that joins during a five-minute outage.
        case joinDuringLongOutage
        /// All nodes stop gracefully. The last one restarts twice, and meets an outdated replica of its sessions.
        case orderlyRestarts
        /// As `orderlyRestarts`, with five minutes before and after the client drains its queue.
        case slowOrderlyRestarts
        /// Two new nodes run without any fault, and so keep no ledger or delivery history.
        case healthyPair
        /// A stalled node resumes after its clients have failed over.
        case willsAfterStall
        /// An isolated node publishes the wills of clients that have failed over.
        case willsBehindPartition
        /// A node restarts with the stored wills of clients that have failed over.
        case willsAfterRestart
        /// As `willsAfterRestart`, without replication.
        case willsAfterUnreplicatedRestart
        /// The link that carries a will to a third node is delayed during a takeover.
        case willOnDelayedLink
        /// Devices change nodes at the same moment, in a cluster that is large enough to defer relayed connections.
        case reconnectStorm
        /// Clients connect, migrate and publish retained messages while a node without sessions is frozen.
        case frozenUnrelatedNode
        /// Two sessions change places while an isolated node has a backlog for them.
        case backlogAfterMigration
        /// A session migrates within 500 ms of the end of a partition.
        case migrationAroundHeal
        /// A forwarded backlog takes longer than the destination waits for it.
        case delayedForwarding
        /// A session migrates 40 times during a partition.
        case manyRemnants
        /// The source of a migration fails after it has received a backlog for the session.
        case remnantFailover
        /// As `remnantFailover`, but the source restarts at once.
        case remnantRestart
        /// As `remnantFailover`, after the session has returned to the source.
        case remnantBesideSession
        /// As `remnantFailover`, after Clean Start has ended the session.
        case remnantAfterCleanStart
        /// As `remnantFailover`, but the source stops gracefully.
        case remnantAtStop
        /// The destination fails before it has stored a forwarded backlog.
        case unconfirmedBacklog
        /// A session has migrated twice, and the node in between fails while it forwards a backlog.
        case brokenChain
        /// A node dies during a steady stream from a peer, with deliveries that have not reached their subscriber.
        case deathDuringDeferral
        /// An idle node dies as soon as its lazy deletions must have been replicated.
        case deathAfterLazyWrite
        /// A steady subscriber is slower than a publisher on another node.
        case slowSubscriber
        /// A link loses packets, or is reset, while a persistent client subscribes.
        case subscriptionOnLossyLink
        /// All nodes stop gracefully, and take messages as they start again in the same order.
        case staggeredRestart
        /// An isolated node takes messages, loses power and is restarted.
        case isolatedRestart
        /// An isolated node takes more messages than a link holds.
        case deepOutbox
        /// A partition lasts longer than the links keep a backlog.
        case longPartition
        /// A session migrates while the node that has messages for it is down.
        case migrationPastOutbox
        /// The disk of a node with an outbox is lost.
        case outboxFailover
        /// A promoted replica stores a message, its host dies, and the primary returns first.
        case deathBeforeAdoption
        /// A restarted node promotes a replica that lacks a session, while a third node publishes to that session.
        case oldReplica
        /// As `oldReplica`, but the replica node has kept running, and the primary has stopped using it.
        case abandonedReplica
        /// A node discards sessions that were adopted, and then gets no routes from the adopting node.
        case restartAfterAdoption
        /// The destination of a migration dies after the arriving session has taken messages for its share group.
        case arrivingMember
        /// A client acknowledges messages while another node is silent and not yet declared dead.
        case silentBystander
        /// A client acknowledges messages while the source of its migration may still have them on disk.
        case acknowledgedAfterMigration
        /// A node restarts before any peer has heard of a client's latest connection.
        case unannouncedConnection
        /// Workers with deep queues are replaced by new ones, while their sessions end or their node dies.
        case replacedWorkers
        /// A node dies while it passes an offline member's QoS 2 jobs to other nodes.
        case deathDuringJobTransfer
        /// A partition outlasts the delay of the wills of clients that stay connected, or are gone.
        case presumedWills
        /// Both sides of a partition write to one retained topic.
        case retainedConflict

        /// Whether it simulates minutes, which needs the optimized build.
        var isLong: Bool {
            switch self {
            case .groupsInLongSilence, .joinDuringLongOutage, .slowOrderlyRestarts, .longPartition: true
            default: false
            }
        }

        var needsDisks: Bool {
            switch self {
            case .oldCopy, .deathAfterJoin, .joinDuringLongOutage, .orderlyRestarts, .slowOrderlyRestarts: true
            case .staggeredRestart, .isolatedRestart, .deepOutbox, .longPartition, .migrationPastOutbox,
                .outboxFailover, .deathBeforeAdoption:
                true
            case .healthyPair, .willsAfterRestart, .willsAfterUnreplicatedRestart: true
            case .restartAfterAdoption, .arrivingMember: true
            case .oldReplica, .abandonedReplica, .silentBystander, .acknowledgedAfterMigration, .unannouncedConnection:
                true
            default: false
            }
        }

        var needsAccurateClocks: Bool {
            switch self {
            case .willsAfterStall, .willsBehindPartition, .willOnDelayedLink, .reconnectStorm: true
            case .frozenUnrelatedNode, .presumedWills, .retainedConflict: true
            case .willsAfterRestart, .willsAfterUnreplicatedRestart: true
            default: false
            }
        }

        /// By whose rules it is judged.
        var weather: Weather {
            switch self {
            case .lostBatch, .deathBeforeCopy, .deathBeforeAnswer, .lostMarker, .movedMember, .groupsAtDeath: .crashes
            case .deathAfterJoin, .deathOfOldOwner, .deathOfNewOwner: .crashes
            case .deathBeforeDelivery, .deathBeforeRelease, .unreplicatedMigration, .unconfirmedMigration: .crashes
            case .claimBeforeLink, .restartBeforeLink, .deathInPartition: .crashes
            case .returnDuringClaim, .connectedBehindPartition, .repeatedPartitions: .partitions
            case .unsubscribeBehindPartition, .cleanStartBehindPartition, .deathDuringMerge: .partitions
            case .changeOfSides, .moveBeforeCut, .groupsInCut, .earlyMarker, .lostAnswer: .partitions
            case .oldCopy, .formerBackup, .groupsInLongSilence: .all
            case .acknowledgedBeforeDetection, .willsBehindPartition, .willOnDelayedLink: .partitions
            case .drainDuringStall, .willsAfterStall, .frozenUnrelatedNode: .pauses
            case .failureAfterDrain, .joinDuringLongOutage, .orderlyRestarts, .slowOrderlyRestarts: .all
            case .willsAfterRestart, .willsAfterUnreplicatedRestart: .all
            case .backlogAfterMigration, .migrationAroundHeal, .delayedForwarding, .manyRemnants: .partitions
            case .remnantFailover, .remnantRestart, .remnantBesideSession, .remnantAfterCleanStart: .all
            case .remnantAtStop, .unconfirmedBacklog, .brokenChain: .all
            case .staggeredRestart, .isolatedRestart, .deepOutbox, .longPartition, .migrationPastOutbox,
                .outboxFailover, .deathBeforeAdoption:
                .all
            case .oldReplica, .abandonedReplica, .silentBystander, .acknowledgedAfterMigration, .unannouncedConnection:
                .all
            case .restartAfterAdoption, .arrivingMember: .all
            case .replacedWorkers, .deathDuringJobTransfer: .crashes
            case .presumedWills, .retainedConflict: .partitions
            case .deathDuringDeferral, .deathAfterLazyWrite: .crashes
            case .healthyPair, .subscriptionOnLossyLink, .slowSubscriber, .reconnectStorm: .links
            }
        }
    }

    struct Roles {
        var owner: VirtualNode
        var backup: VirtualNode
        var third: VirtualNode
    }

    func play(_ script: Script) {
        self.isBusy = false
        let owner = self.nodes[0]
        guard script != .deathAfterJoin else { return self.die(owner, afterJoinOf: self.nodes[1]) }
        guard script != .healthyPair else { return self.stayHealthy(owner, self.nodes[1]) }
        self.wait("each node has a backup") {
            !self.hasReplicas || self.nodes.allSatisfy { self.backup(of: $0) != nil }
        }
        let partner: VirtualNode? = self.hasReplicas ? self.backup(of: owner) : self.nodes[1]
        guard let backup = partner,
            let third = self.nodes.first(where: { $0 !== owner && $0 !== backup })
        else { return }
        let roles = Roles(owner: owner, backup: backup, third: third)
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
        case .silentBystander: self.acknowledgeBesideSilentNode(roles)
        case .acknowledgedAfterMigration: self.acknowledgeAfterMigration(roles)
        case .unannouncedConnection: self.restartWithUnannouncedConnection(roles)
        case .restartAfterAdoption: self.restartAfterAdoption(roles)
        case .arrivingMember: self.dieWithArrivingMember(roles)
        case .replacedWorkers: self.replaceWorkers(roles)
        case .deathDuringJobTransfer: self.dieDuringJobTransfer(roles)
        case .presumedWills: self.outlastWills(roles)
        case .retainedConflict: self.writeOnBothSides(roles)
        case .lostBatch: self.loseBatch(roles)
        case .deathBeforeCopy: self.dieWhilePublishing(roles, cutFrom: backup)
        case .deathBeforeAnswer: self.dieWhilePublishing(roles, cutFrom: third)
        case .deathOfOldOwner: self.dieAsOldOwner(roles)
        case .deathOfNewOwner: self.dieAsNewOwner(roles)
        case .changeOfSides: self.changeSides(roles)
        case .moveBeforeCut: self.moveBeforeCut(roles)
        case .oldCopy: self.openOldCopy(roles)
        case .formerBackup: self.changeBackups(roles)
        case .lostMarker: self.loseMarker(roles)
        case .earlyMarker: self.markEarly(roles)
        case .lostAnswer: self.loseAnswer(roles)
        case .movedMember: self.moveMember(roles)
        case .groupsAtDeath, .groupsInCut, .groupsInLongSilence: self.publishToGroups(roles, script)
        case .deathBeforeDelivery: self.dieBeforeDelivery(roles)
        case .deathBeforeRelease: self.dieBeforeRelease(roles)
        case .unreplicatedMigration: self.dieAfterMigration(roles, cutFrom: backup)
        case .unconfirmedMigration: self.dieAfterMigration(roles, cutFrom: third)
        case .claimBeforeLink, .restartBeforeLink, .deathInPartition: self.promoteOutOfSight(roles, script)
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
        case .reconnectStorm: self.reconnectAtOnce(roles)
        case .willOnDelayedLink: self.delayWillDuringTakeover(roles)
        case .backlogAfterMigration: self.migrateBothWays(roles)
        case .migrationAroundHeal: self.migrateAroundHeal(roles)
        case .delayedForwarding: self.delayForwarding(roles)
        case .manyRemnants: self.migrateBeyondRemnantLimit(roles)
        case .remnantFailover: self.failWithRemnant(roles, path: [backup])
        case .remnantRestart: self.failWithRemnant(roles, path: [backup], restarts: true)
        case .remnantBesideSession: self.failWithRemnant(roles, path: [backup, owner])
        case .remnantAfterCleanStart: self.cleanStartWithRemnant(roles)
        case .remnantAtStop: self.stopWithRemnant(roles)
        case .unconfirmedBacklog: self.failWhileForwarding(roles, path: [backup], forwarder: owner)
        case .brokenChain: self.failWhileForwarding(roles, path: [backup, owner], forwarder: backup)
        case .deathDuringDeferral: self.dieDuringDeferral(roles)
        case .subscriptionOnLossyLink: self.subscribeOnLossyLink(roles)
        case .slowSubscriber: self.outpaceSubscriber(roles)
        case .deathAfterLazyWrite: self.dieAfterLazyWrite(roles)
        }
        self.runWhileSound(milliseconds: 3_000)
        for client in self.clients {
            client.awayUntil = 0
            if client.node == nil { self.connect(client, to: third, closingFirst: true) }
        }
        self.runWhileSound(milliseconds: 1_000)
    }

    // MARK: The scripts

    private func die(_ owner: VirtualNode, afterJoinOf second: VirtualNode) {
        self.run(milliseconds: 3_000)
        let client = self.join(owner, subscribing: ["t/0"])
        // The timers of the two nodes may be due in either order.
        self.time.run(until: self.time.now + self.random(0...200))
        self.start(second)
        self.wait("the first node has a backup", stepMilliseconds: 1) {
            self.backup(of: owner) != nil && second.process?.hub.isInStep == true
        }
        // A real node takes time to open a copy. If it is alone then and has not begun, its clients do not wait.
        if second.process?.failover.hasCopies(owner.name) != true {
            self.breaks("the backup has not begun with copies")
        }
        self.end(owner, isTold: true)
        self.move(client, to: second)
        self.runWhileSound(milliseconds: 3_000)
    }

    private func loseBatch(_ roles: Roles) {
        self.join(roles.owner, subscribing: ["t/0"]).drop()
        let publisher = self.join(roles.owner, isKept: false)
        // A comparison of the copy would mend it. One table is compared each second, so the seed decides which one is next.
        self.time.run(until: self.time.now + self.random(0...6_000))
        self.network.cut(roles.owner.site, roles.backup.site)
        self.send(3, by: publisher)
        self.run(milliseconds: 300)
        for link in self.network.live where link.opener == roles.owner.site && link.called == roles.backup.site {
            link.reset(opener: true, called: true)
        }
        self.network.healAll()
        self.run(milliseconds: 500)
        self.send(1, by: publisher)
        self.wait("all is acknowledged") { !publisher.hasUnacknowledged }
        self.end(roles.owner, isTold: true)
    }

    private func dieWhilePublishing(_ roles: Roles, cutFrom node: VirtualNode) {
        let subscriber = self.join(roles.owner, subscribing: ["t/0"])
        subscriber.drop()
        self.join(roles.third, subscribing: ["t/0"])
        let publishers = [self.join(roles.owner), self.join(roles.third)]
        self.network.cut(roles.owner.site, node.site)
        for publisher in publishers { self.send(3, by: publisher) }
        self.run(milliseconds: 500)
        self.end(roles.owner, isTold: true)
        self.network.healAll()
        self.run(milliseconds: 500)
        self.move(subscriber, to: roles.third)
        self.move(publishers[0], to: roles.third)
    }

    private func dieAsOldOwner(_ roles: Roles) {
        let subscriber = self.join(roles.owner, subscribing: ["t/0"])
        let publisher = self.join(roles.backup, isKept: false)
        self.network.cut(roles.third.site, roles.owner.site)
        self.connect(subscriber, to: roles.backup, closingFirst: true)
        self.run(milliseconds: 400)
        self.send(3, by: publisher)
        self.wait("all is acknowledged") { !publisher.hasUnacknowledged }
        self.end(roles.owner, isTold: true)
        self.send(3, by: publisher)
        self.network.healAll()
    }

    private func dieAsNewOwner(_ roles: Roles) {
        self.join(roles.third, isKept: false, subscribing: ["t/0"])
        let publisher = self.join(roles.third)
        self.connect(publisher, to: roles.owner, closingFirst: true)
        self.wait("the session has come", stepMilliseconds: 0.005) {
            roles.owner.process?.session(of: publisher.clientID)?.connection != nil
        }
        self.network.cut(roles.owner.site, roles.backup.site)
        self.wait("its client is connected") { publisher.isOnline }
        self.send(3, by: publisher)
        self.run(milliseconds: 1_500)
        self.end(roles.owner, isTold: true)
        self.network.healAll()
        self.move(publisher, to: roles.third)
    }

    private func changeSides(_ roles: Roles) {
        let subscriber = self.join(roles.owner, subscribing: ["t/0"])
        let near = self.join(roles.owner, isKept: false)
        let far = self.join(roles.backup, isKept: false)
        self.isolate(roles.owner)
        self.send(5, by: far)
        self.runWhileSound(milliseconds: 5_000)
        self.send(5, by: near)
        self.wait("a message has come", stepMilliseconds: 0.02) { !subscriber.unreleased.isEmpty }
        self.move(subscriber, to: roles.backup)
    }

    private func moveBeforeCut(_ roles: Roles) {
        let other = self.join(roles.owner, subscribing: ["t/0"])
        let subscriber = self.join(roles.third, subscribing: ["t/0"])
        let publisher = self.join(roles.backup, isKept: false)
        self.connect(subscriber, to: roles.owner, closingFirst: true)
        self.wait("the session has come", stepMilliseconds: 0.005) {
            roles.owner.process?.session(of: subscriber.clientID)?.connection != nil
        }
        self.isolate(roles.owner)
        self.move(other, to: roles.backup)
        self.run(milliseconds: 100)
        self.send(3, by: publisher)
        self.wait("all is acknowledged") { !publisher.hasUnacknowledged }
        self.network.healAll()
        self.membership.lookAtAll()
    }

    private func openOldCopy(_ roles: Roles) {
        let subscriber = self.join(roles.owner, subscribing: ["t/0"])
        subscriber.drop()
        let publisher = self.join(roles.owner, isKept: false)
        self.isolate(roles.owner)
        self.runWhileSound(milliseconds: 5_000)
        self.send(3, by: publisher)
        self.wait("all is acknowledged") { !publisher.hasUnacknowledged }
        self.end(roles.owner, isTold: true)
        self.network.healAll()
        self.move(subscriber, to: roles.backup)
    }

    private func changeBackups(_ roles: Roles) {
        self.isolate(roles.backup)
        self.wait("there is another backup") { self.backup(of: roles.owner) === roles.third }
        self.join(roles.owner, subscribing: ["t/0"]).drop()
        let publisher = self.join(roles.owner, isKept: false)
        self.send(3, by: publisher)
        self.network.healAll()
        self.membership.lookAtAll()
        self.wait("all is acknowledged, and all are linked") { !publisher.hasUnacknowledged && self.isWhole }
        self.end(roles.owner, isTold: true)
    }

    private func loseMarker(_ roles: Roles) {
        let subscriber = self.join(roles.backup, subscribing: ["t/0"])
        for node in [roles.backup, roles.third] { self.network.cut(roles.owner.site, node.site) }
        self.connect(subscriber, to: roles.third, closingFirst: true)
        self.run(milliseconds: 400)
        self.end(roles.owner, isTold: true)
        self.network.healAll()
        self.wait("the client has its session", milliseconds: 1_200) { subscriber.isOnline }
    }

    private func markEarly(_ roles: Roles) {
        let subscriber = self.join(roles.owner, subscribing: ["t/0"])
        let publisher = self.join(roles.third, isKept: false)
        self.network.cut(roles.third.site, roles.owner.site)
        self.send(3, by: publisher)
        self.run(milliseconds: 200)
        self.connect(subscriber, to: roles.backup, closingFirst: true)
        self.run(milliseconds: 400)
        self.send(3, by: publisher)
        self.run(milliseconds: 200)
        self.membership.misjudge(roles.third, by: roles.owner)
        self.run(milliseconds: 1)
        self.network.healAll()
        // The rules excuse the order for a client that moves while a living node is taken for dead.
        self.wait("the client has all messages", milliseconds: 3_000) {
            self.ledger.received(by: subscriber.index).count == 6
        }
        let order = self.ledger.clients[subscriber.index].received.map(\.message)
        if order != Array(0..<6) {
            self.report(order.count > 6 ? .duplicate : .reordering, "\(subscriber.name) receives \(order)")
        }
    }

    private func loseAnswer(_ roles: Roles) {
        // The client's last node is waited for, though the session there has ended.
        let client = self.join(roles.third, isKept: false)
        client.resumes = true
        client.drop()
        self.run(milliseconds: 500)
        self.network.cut(roles.third.site, roles.owner.site)
        self.connect(client, to: roles.owner, closingFirst: true)
        self.run(milliseconds: 400)
        self.membership.misjudge(roles.owner, by: roles.third)
        self.run(milliseconds: 1)
        for link in self.network.live where link.opener == roles.third.site && link.called == roles.owner.site {
            link.reset(opener: true, called: true)
        }
        self.network.healAll()
        self.wait("the client is connected", milliseconds: 3_000) { client.isOnline }
    }

    private func moveMember(_ roles: Roles) {
        let member = self.join(roles.owner, subscribing: ["$share/g/s/#"])
        member.drop()
        self.send(4, on: "s/0", by: self.join(roles.third, isKept: false))
        self.runWhileSound(milliseconds: 1_000)
        self.join(roles.backup, subscribing: ["$share/g/s/#"])
        self.network.cut(roles.owner.site, roles.backup.site)
        self.move(member, to: roles.third)
        self.end(roles.owner, isTold: true)
        self.network.healAll()
    }

    private func publishToGroups(_ roles: Roles, _ script: Script) {
        self.join(roles.owner, isKept: false, subscribing: ["$share/g/s/1"])
        self.join(roles.owner, subscribing: ["$share/h/s/0"])
        self.join(roles.third, isKept: false, subscribing: ["$share/g/s/1", "$share/h/s/0"])
        let opener = self.join(roles.owner, subscribing: ["t/0"])
        let publisher = self.join(roles.backup, isKept: false)
        if script == .groupsInCut {
            self.isolate(roles.owner)
        } else {
            self.end(roles.owner, isTold: script == .groupsAtDeath)
        }
        for topic in ["s/0", "s/1"] { self.send(10, on: topic, by: publisher) }
        self.runWhileSound(milliseconds: 5_000)
        self.move(opener, to: roles.backup)
        if script == .groupsInLongSilence { self.run(milliseconds: 31 * 60_000) }
    }

    // MARK: Their steps

    private func backup(of node: VirtualNode) -> VirtualNode? {
        let name = node.process?.links.backups?.inStep.first?.name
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
            if self.time.now > deadline { self.breaks("not within \(Int(milliseconds)) ms: \(what)") }
            self.run(milliseconds: stepMilliseconds)
        }
    }

    /// Connects a new client, which connects again only when the script says so, or is over.
    @discardableResult
    func join(
        _ node: VirtualNode,
        isKept: Bool = true,
        hasWill: Bool = false,
        reportsPresence: Bool = false,
        subscribing filters: [String] = []
    ) -> VirtualClient {
        let client = self.addClient(isKept: isKept)
        if hasWill { client.willDelaySeconds = 0 }
        client.reportsPresence = reportsPresence
        self.wishes[client.index] = filters.map { ($0, .exactlyOnce) }
        client.awayUntil = self.time.now + 3_600_000_000_000
        self.move(client, to: node)
        self.wait("it is subscribed") { self.ledger.subscriptions.allSatisfy { $0.acknowledgedAt != nil } }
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
        self.tell("\(node.name) is cut off")
        self.hasSilentLinks = true
        for other in self.nodes where other !== node {
            self.network.cut(node.site, other.site)
            self.network.cut(other.site, node.site)
        }
        self.membership.lookAtAll()
    }
}
