import NIOCore
import Synchronization
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

@Suite("A promoted replica that ends before its failover is complete")
struct InterruptedFailoverTests {
    enum Obstacle: CaseIterable {
        case absentPrimary
        case absentHost
        case heldReplica
        case unprovenDeath
    }

    private struct State: Equatable {
        var unsafeMessages: Int
        var isCollecting: Bool
        var isRedirecting: Bool
    }

    @Test(
        "messages queued for a dead promoted replica are redirected only when it cannot be promoted again",
        arguments: Obstacle.allCases
    )
    func retirement(obstacle: Obstacle) async throws {
        let node = try await RunningNode.start("a")
        var peers: [RunningNode] = []
        for name in ["primary", "host"] {
            let peer = try await RunningNode.start(name, epoch: 2)
            try await peer.meet("a", at: node.address)
            try await node.meet(name, epoch: 2, at: peer.address)
            peers.append(peer)
        }
        // All steps share one turn of the loop, so no timer or link failure comes between them.
        let observed = Mutex<[State]>([])
        let hasRun = try await node.waitForHub { hub in
            guard hub.isInSync else { return false }
            let states = Self.states(of: hub, around: obstacle)
            observed.withLock { $0 = states }
            return true
        }
        let states = observed.withLock { $0 }
        #expect(hasRun)
        #expect(states.first == State(unsafeMessages: 2, isCollecting: true, isRedirecting: false))
        #expect(states.last == State(unsafeMessages: 0, isCollecting: false, isRedirecting: true))
        for running in peers + [node] { try await running.stop() }
    }

    /// Returns two states of the promoted replica's backlog: after a heartbeat with `obstacle` in place, and after a
    /// second heartbeat with `obstacle` removed.
    private static func states(of hub: LinkHub, around obstacle: Obstacle) -> [State] {
        let primary = NodeID(name: "primary", epoch: 1)
        let name = PromotedReplica.name(of: primary, at: "host")
        let outlet = hub.host.attach(peer: name)
        outlet.pending.writeImmutableBuffer(TestRecord.batch([(1, 1), (2, 2)]).records)
        outlet.pendingCount = 2
        hub.expect(name)
        hub.absentPeers[name]?.primary = primary
        hub.absentPeers[name]?.outlet = outlet
        hub.collect(forAbsent: name)
        var isRedirecting = false
        let backlogs = FailoverBacklogs(hub.failover) { _, _, _ in isRedirecting = true }
        return [obstacle, nil].map { (obstacle: Obstacle?) -> State in
            hub.peers["primary"]?.hasAnnouncedState = obstacle != .absentPrimary
            hub.peers["host"]?.hasAnnouncedState = obstacle != .absentHost
            hub.failover.core.heldReplicas["host"] = obstacle == .heldReplica ? [primary] : []
            if obstacle != .unprovenDeath { hub.absentPeers[name]?.state.onProvenDead() }
            backlogs.onHeartbeat()
            return State(
                unsafeMessages: backlogs.unsafeMessages,
                isCollecting: hub.absentPeers[name]?.outlet != nil,
                isRedirecting: isRedirecting
            )
        }
    }
}
