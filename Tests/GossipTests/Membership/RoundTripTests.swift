import NIOCore
import Testing

@testable import Gossip

@Suite("Round trips")
struct RoundTripTests {
    @Test("a member's round-trip time starts at the first sample, and moves an eighth of the way to each later sample")
    func smoothed() throws {
        let address = try #require(NodeAddress(literal: "10.0.0.1", port: 1))
        var peer = Peer(Alive(node: "n2"), address, .own, now: .uptimeNanoseconds(1))
        #expect(peer.member.roundTripMicroseconds == nil)
        peer.tookRoundTrip(.microseconds(800))
        #expect(peer.member.roundTripMicroseconds == 800)
        peer.tookRoundTrip(.microseconds(1_600))
        #expect(peer.member.roundTripMicroseconds == 900)
        peer.tookRoundTrip(.microseconds(100))
        #expect(peer.member.roundTripMicroseconds == 800)
    }

    @Test("gossip measures a round-trip time of about twice the one-way network delay for every member")
    func measured() {
        let simulation = Simulation(seed: 5)
        simulation.faultProfile.delayMilliseconds = 2...2.001
        #expect(simulation.startCluster(3))
        let isMeasured = {
            simulation.nodes.allSatisfy { node in
                node.core.members.allSatisfy { $0.isLocal || $0.roundTripMicroseconds != nil }
            }
        }
        #expect(simulation.run(until: isMeasured, atMost: .seconds(20)))
        for member in simulation.nodes[0].core.members where !member.isLocal {
            #expect((4_000...4_010).contains(member.roundTripMicroseconds ?? 0))
        }
    }
}
