import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Waiting for the promoted replica of a dead node")
struct PromotionWaitTests {
    private let now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    private let primary = NodeID(name: "a", epoch: 7)

    /// A node that is linked to `a`, which has the session, and to `b`, which has a replica of it.
    private func core() -> MigrationCore {
        var core = MigrationCore(name: "c", epoch: 0)
        for peer in ["a", "b"] {
            _ = core.onKnown(peer, epoch: 7, now: self.now)
            _ = core.onLinkUp(peer, now: self.now)
        }
        return core
    }

    private func connect(_ core: inout MigrationCore, replicas: [NodeID] = []) -> UInt64 {
        core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, replicas: replicas, now: self.now)
            .number
    }

    private func finishes(_ actions: [MigrationCore.Action], _ number: UInt64) -> Bool {
        actions.contains(.finish(number, sources: [], nil))
    }

    /// A node that has just declared both the session's primary and its replica node dead.
    private func partitioned() -> MigrationCore {
        var core = self.core()
        _ = core.onMessage(.owned([HeldSession(clientID: "s", epoch: 3)]), from: "a", now: self.now)
        for peer in ["a", "b"] { _ = core.onPeerAbsent(peer, hasReplicas: true, now: self.now) }
        return core
    }

    @Test(
        "a claim made while the primary and its replica node are declared dead is sent to the primary when it returns"
    )
    func shortBreak() {
        var core = self.partitioned()
        let number = self.connect(&core)
        _ = core.onKnown("a", epoch: 7, now: self.now)
        let actions = core.onLinkUp("a", now: self.now)
        #expect(
            actions.contains { if case .send(.claim(let claim), "a") = $0 { claim.number == number } else { false } }
        )
    }

    @Test("a claim that waits for a primary's replica still times out if the primary reconnects but never responds")
    func lateLink() {
        var core = self.core()
        _ = core.onMessage(.owned([HeldSession(clientID: "s", epoch: 3)]), from: "a", now: self.now)
        core.onLinkDown("a", now: self.now)
        let start = self.now + .seconds(5)
        let (number, _) = core.onConnect(
            clientID: "s",
            userName: nil,
            discards: false,
            epoch: 9,
            replicas: [self.primary],
            now: start
        )
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "b", now: start)
        // The wait for the node has ended, and only the wait for its replica remains.
        let later = self.now + core.settings.holderTimeout
        #expect(!self.finishes(core.onTime(later), number))
        #expect(!self.finishes(core.onLinkUp("a", now: later), number))
        #expect(core.violatedInvariant(now: later) == nil)
        #expect(self.finishes(core.onTime(later + core.settings.holderTimeout), number))
    }

    @Test(
        "during a slow replica promotion, a bridge's session claim keeps waiting but a client's claim times out",
        arguments: ["$bridge/hq", "s"],
        [false, true]
    )
    func slowPromotion(client: String, isLinked: Bool) {
        var core = self.partitioned()
        let (number, _) = core.onConnect(
            clientID: client,
            userName: nil,
            discards: false,
            epoch: 9,
            replicas: [self.primary],
            now: self.now
        )
        if isLinked {
            _ = core.onPromotedReplica("a~7", of: self.primary, now: self.now)
            _ = core.onLinkUp("a~7", now: self.now)
        }
        let later = self.now + .minutes(10)
        core.prolongBridgeClaims(promoting: [self.primary], now: later)
        let during = self.finishes(core.onTime(later), number)
        #expect(during == (client == "s"))
        let end = later + core.settings.promotedReplicaTimeout
        core.prolongBridgeClaims(promoting: [], now: end)
        let afterwards = self.finishes(core.onTime(end), number)
        #expect(afterwards != during)
    }

    @Test("a claim restarts if the promoted replica has handed the session to a node that had reported not having it")
    func handedOffMeanwhile() {
        var core = self.core()
        _ = core.onPeerAbsent("a", now: self.now)
        _ = core.onPromotedReplica("a~7", of: self.primary, now: self.now)
        _ = core.onLinkUp("a~7", now: self.now)
        let number = self.connect(&core)
        let none = MigrationMessage.response(claim: number, .none, epoch: 0)
        _ = core.onMessage(none, from: "b", now: self.now)
        _ = core.onMessage(.replica(claim: number, primary: NodeID(name: "b", epoch: 7)), from: "a~7", now: self.now)
        #expect(core.onMessage(none, from: "a~7", now: self.now).last == .finish(number, sources: [], .interrupted))
    }

    @Test("a client whose primary is dead waits for an unresponsive peer, because that peer may hold the replica")
    func unresponsiveReplicaNode() {
        var core = self.core()
        _ = core.onMessage(.owned([HeldSession(clientID: "s", epoch: 3)]), from: "a", now: self.now)
        _ = core.onPeerAbsent("a", hasReplicas: true, now: self.now)
        _ = core.onLost("a", now: self.now)
        let number = self.connect(&core)
        #expect(!self.finishes(core.onTime(self.now + core.settings.responseTimeout), number))
        #expect(self.finishes(core.onTime(self.now + core.settings.promotedReplicaTimeout), number))
    }

    @Test("a client does not wait for a dead node's promoted replica if that replica has already stopped")
    func failedOver() {
        var core = self.partitioned()
        _ = core.onPromotedReplica("a~7", of: self.primary, now: self.now)
        _ = core.onPeerAbsent("a~7", now: self.now)
        let late = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: self.now)
        #expect(self.finishes(late.actions, late.number))
    }

    @Test("a client does not wait for a promoted replica once the timeout since the primary's death has passed")
    func longBreak() {
        var core = self.partitioned()
        let number = self.connect(&core)
        let end = self.now + core.settings.promotedReplicaTimeout
        #expect(self.finishes(core.onTime(end), number))
        core = self.partitioned()
        let late = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: end)
        #expect(self.finishes(late.actions, late.number))
    }

    @Test("a claim for a dead node's session waits for the promoted replica, and is sent to it once it is linked")
    func waits() {
        var core = self.core()
        let number = self.connect(&core)
        _ = core.onMessage(.replica(claim: number, primary: self.primary), from: "b", now: self.now)
        #expect(
            !self.finishes(core.onMessage(.response(claim: number, .none, epoch: 0), from: "b", now: self.now), number)
        )
        #expect(!self.finishes(core.onPeerAbsent("a", now: self.now), number))
        _ = core.onPromotedReplica("a~7", of: self.primary, now: self.now)
        let requested = core.onLinkUp("a~7", now: self.now).compactMap { action -> String? in
            if case .send(.claim, let peer) = action { peer } else { nil }
        }
        #expect(requested == ["a~7"])
        // A promoted replica may take longer to respond than other nodes.
        #expect(!self.finishes(core.onTime(self.now + .seconds(2)), number))
        let later = self.now + .seconds(3)
        #expect(
            self.finishes(core.onMessage(.response(claim: number, .none, epoch: 0), from: "a~7", now: later), number)
        )
    }

    @Test("a client that connects to the node holding its session's replica waits for that replica to be promoted")
    func local() {
        var core = MigrationCore(name: "b", epoch: 0)
        let number = self.connect(&core, replicas: [self.primary])
        #expect(core.migratingCount == 1)
        _ = core.onPromotedReplica("a~7", of: self.primary, now: self.now)
        _ = core.onLinkUp("a~7", now: self.now)
        #expect(
            self.finishes(core.onMessage(.response(claim: number, .none, epoch: 0), from: "a~7", now: self.now), number)
        )
    }

    @Test("if the primary turns out to be alive, the claim goes to it instead of the promoted replica")
    func dismissed() {
        var core = self.core()
        let number = self.connect(&core)
        _ = core.onMessage(.replica(claim: number, primary: self.primary), from: "b", now: self.now)
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "b", now: self.now)
        _ = core.onPeerAbsent("a", now: self.now)
        _ = core.onPromotedReplica("a~7", of: self.primary, now: self.now)
        _ = core.onLinkUp("a~7", now: self.now)
        #expect(!self.finishes(core.onPromotedReplicaDismissed("a~7", now: self.now), number))
        #expect(!self.finishes(core.onLost("a~7", now: self.now), number))
        #expect(!self.finishes(core.onPeerAbsent("a~7", now: self.now), number))
        _ = core.onKnown("a", epoch: 7, now: self.now)
        let requested = core.onLinkUp("a", now: self.now).compactMap { action -> String? in
            if case .send(.claim, let peer) = action { peer } else { nil }
        }
        #expect(requested == ["a"])
        let response = MigrationMessage.response(claim: number, .none, epoch: 0)
        #expect(self.finishes(core.onMessage(response, from: "a", now: self.now), number))
    }

    @Test("if a source that was declared dead restarts a migration, the destination discards the first attempt")
    func beginsAgain() {
        var core = self.core()
        let number = self.connect(&core)
        let subscriptions = MigrationMessage.subscriptions(
            claim: number,
            epoch: 5,
            isLast: true,
            laggingPeers: [],
            .init()
        )
        _ = core.onMessage(subscriptions, from: "a", now: self.now)
        _ = core.onInstalled(number, source: "a", tableSequence: 3, now: self.now)
        _ = core.onPeerAbsent("a", hasReplicas: true, now: self.now)
        _ = core.onKnown("a", epoch: 7, now: self.now)
        _ = core.onLinkUp("a", now: self.now)
        let actions = core.onMessage(subscriptions, from: "a", now: self.now)
        let abandoned = actions.firstIndex(of: .abandon(number, source: "a"))
        let installed = actions.firstIndex(of: .install(number, source: "a", .init()))
        #expect(abandoned != nil && installed != nil)
        #expect((abandoned ?? 0) < (installed ?? 0))
    }

    @Test("a claim does not wait for a replica's promotion if the claiming node is itself that replica's primary")
    func own() {
        var core = MigrationCore(name: "a", epoch: 0)
        _ = core.onKnown("b", epoch: 7, now: self.now)
        _ = core.onLinkUp("b", now: self.now)
        let number = self.connect(&core)
        _ = core.onMessage(.replica(claim: number, primary: self.primary), from: "b", now: self.now)
        #expect(
            self.finishes(core.onMessage(.response(claim: number, .none, epoch: 0), from: "b", now: self.now), number)
        )
    }

    @Test("a session claim does not wait for a replica's promotion if the primary itself has responded")
    func holders() {
        var core = self.core()
        let number = self.connect(&core)
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "a", now: self.now)
        _ = core.onMessage(.replica(claim: number, primary: self.primary), from: "b", now: self.now)
        #expect(
            self.finishes(core.onMessage(.response(claim: number, .none, epoch: 0), from: "b", now: self.now), number)
        )
    }

    @Test("a client waits five seconds for a promoted replica that never appears")
    func givesUp() {
        var core = self.core()
        let number = self.connect(&core)
        _ = core.onMessage(.replica(claim: number, primary: self.primary), from: "b", now: self.now)
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "b", now: self.now)
        let died = self.now + .seconds(1)
        _ = core.onPeerAbsent("a", now: died)
        #expect(!self.finishes(core.onTime(died + .milliseconds(4_999)), number))
        #expect(core.nextDeadline == died + .seconds(5))
        #expect(self.finishes(core.onTime(died + .seconds(5)), number))
    }

    @Test("a node forgets that a session recently migrated from a peer once that peer announces the session again")
    func migratedBack() {
        var core = self.core()
        core.recentMigrations.note(
            OfferedSession(clientID: "s", userName: nil, epoch: 3),
            from: self.primary,
            now: self.now
        )
        _ = core.onMessage(.owned([HeldSession(clientID: "s", epoch: 4)]), from: "a", now: self.now)
        #expect(core.recentMigrations.sessions(from: self.primary).isEmpty)
    }

    @Test("a claim restarts if the promoted replica hands over its sessions before the claim reaches it")
    func overtaken() {
        var core = self.partitioned()
        let number = self.connect(&core)
        #expect(
            core.onSessionsMigrated(from: self.primary, now: self.now).last
                == .finish(number, sources: [], .interrupted)
        )
    }
}
