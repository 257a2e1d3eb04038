import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Retained messages and stalled peers")
struct StalledPeerTests {
    private func waitCount(of peer: TestPeer) async throws -> Int {
        try await peer.broker.linkLoop.submit { peer.outlet.value.waits.count }.get()
    }

    @Test(
        "PUBACK for a retained message waits for one peer, but not for a stalled peer without persistent subscribers"
    )
    func stalled() async throws {
        try await TestBroker.run(.test { $0.peerStallCheckInterval = .milliseconds(1) }) { broker in
            let healthy = try await broker.attachPeer("b", confirms: false)
            let stalled = try await broker.attachPeer("c", confirms: false)
            try await stalled.subscribe("persistent", isPersistent: true)
            let client = try await broker.connect("p")
            for (index, topic) in ["t", "t", "persistent"].enumerated() {
                try await client.send(.message(topic, "x", .atLeastOnce, retain: true, id: 7))
                #expect(try await eventually { try await self.waitCount(of: healthy) == 1 })
                try await client.expectNothing()
                try await healthy.confirm(UInt64(index) + 1)
                if topic == "persistent" {
                    try await client.expectNothing()
                    try await stalled.confirm(3)
                }
                try await client.expect(.ack(Ack(.pubAck, packetID: 7)))
            }
            #expect(await broker.broker.statistics().unconfirmedByPeers == 0)
        }
    }

    @Test(
        "a retained message is acknowledged once a peer without persistent subscribers reports that it has stored it"
    )
    func written() async throws {
        try await TestBroker.run(.test { $0.peerStallCheckInterval = .milliseconds(1) }) { broker in
            let peer = try await broker.attachPeer("b", confirms: false)
            try await peer.subscribe("persistent", isPersistent: true)
            let client = try await broker.connect("p")
            for (index, topic) in ["t", "t", "persistent"].enumerated() {
                try await client.send(.message(topic, "x", .atLeastOnce, retain: true, id: 7))
                #expect(try await eventually { try await self.waitCount(of: peer) == index + 1 })
                for count in [UInt64(index), UInt64(index) + 1] {
                    try await client.expectNothing()
                    try await peer.broker.linkLoop.submit { peer.outlet.value.onWritten(count) }.get()
                }
                if topic == "persistent" {
                    try await client.expectNothing()
                    try await peer.confirm(3)
                }
                try await client.expect(.ack(Ack(.pubAck, packetID: 7)))
            }
        }
    }

    @Test("PUBACK for a retained message does not wait for a stalled peer if another peer has already confirmed it")
    func earlyConfirmation() async throws {
        try await TestBroker.run(.test { $0.peerStallCheckInterval = .milliseconds(1) }) { broker in
            let healthy = try await broker.attachPeer("b", confirms: false)
            let stalled = try await broker.attachPeer("c", confirms: false)
            let client = try await broker.connect("p")
            for count in 1...2 {
                try await healthy.confirm(UInt64(count))
                try await client.send(.message("t", "x", .atLeastOnce, retain: true, id: 7))
                try await client.expect(.ack(Ack(.pubAck, packetID: 7)))
                #expect(try await self.waitCount(of: stalled) == count)
            }
        }
    }

    @Test(
        "an acknowledgement stops waiting for a stalled peer only if another node has confirmed a second copy",
        arguments: [false, true],
        [false, true]
    )
    func secondCopy(isConfirmed: Bool, isCopy: Bool) {
        var quorum = PeerQuorum()
        quorum.add(.optional)
        quorum.add(.optional)
        quorum.onResponse(of: .optional, isConfirmed: isConfirmed, isCopy: isCopy)
        #expect(!quorum.isReached)
        quorum.onStalled()
        #expect(quorum.isReached == (isConfirmed && isCopy))
        quorum.onResponse(of: .stalled, isConfirmed: false, isCopy: true)
        #expect(quorum.isReached)
        #expect(quorum.isConfirmed == (isConfirmed && isCopy))
    }
}
