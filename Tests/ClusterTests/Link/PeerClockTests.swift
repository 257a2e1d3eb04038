import LocalBroker
import NIOCore
import Protocol
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Clocks of peers")
struct PeerClockTests {
    private static let day: UInt64 = 86_400_000
    private static let now = LinkClocks(monotonic: 100 * day, wall: 100 * day)

    private static func reported(_ peer: LinkClocks, lateBy delays: [UInt64]) -> PeerClock {
        var clock = PeerClock()
        for (index, delay) in delays.enumerated() {
            let time = UInt64(index) * 1_000
            clock.onReported(
                LinkClocks(monotonic: peer.monotonic + time, wall: peer.wall + time),
                own: LinkClocks(monotonic: self.now.monotonic + time + delay, wall: self.now.wall + time + delay)
            )
        }
        return clock
    }

    @Test("a peer's clock offset is estimated from the time report that was delayed least in transit")
    func least() {
        let ahead = LinkClocks(monotonic: Self.now.monotonic + Self.day, wall: Self.now.wall)
        #expect(Self.reported(ahead, lateBy: [4_000, 300, 2, 900]).shift == 2 - Int64(Self.day) - PeerClock.delayMax)
        let behind = LinkClocks(monotonic: Self.now.monotonic - 15_000, wall: Self.now.wall)
        #expect(Self.reported(behind, lateBy: [700, 1]).shift == 15_001 - PeerClock.delayMax)
    }

    @Test("a small offset of a peer's clock, as between NTP-synchronized clocks, is ignored")
    func small() {
        let near = LinkClocks(monotonic: Self.now.monotonic + 200, wall: Self.now.wall)
        #expect(Self.reported(near, lateBy: [10]).shift == 0)
        #expect(PeerClock().shift == 0 && PeerClock().wallLead == nil && !PeerClock().isFarOff)
    }

    @Test("the estimated offset of a peer's clock follows that clock as it drifts")
    func drift() {
        var clock = PeerClock()
        for second in 0..<20_000 as Range<UInt64> {
            // A drift of 100 parts per million: half a minute in three days.
            let own = Self.now.monotonic + second * 1_000 + second / 10
            clock.onReported(
                LinkClocks(monotonic: Self.now.monotonic + second * 1_000, wall: 0),
                own: LinkClocks(monotonic: own, wall: 0)
            )
        }
        #expect(abs(clock.shift - 2_000 + PeerClock.delayMax) < 30)
    }

    @Test("a peer's wall clock that is off by more than a minute is flagged, with a description such as '2 h behind'")
    func wall() {
        let off = LinkClocks(monotonic: Self.now.monotonic, wall: Self.now.wall + 2 * Self.day)
        #expect(Self.reported(off, lateBy: [0]).isFarOff)
        #expect(Self.reported(off, lateBy: [0]).wallLead == Int64(2 * Self.day))
        #expect(!Self.reported(LinkClocks(monotonic: 0, wall: Self.now.wall - 60_000), lateBy: [0]).isFarOff)
        #expect(PeerClock.describe(lead: Int64(2 * Self.day)) == "2 d ahead")
        #expect(PeerClock.describe(lead: -7_200_000) == "2 h behind")
        #expect(PeerClock.describe(lead: -400_000) == "6 min behind")
        #expect(PeerClock.describe(lead: 61_999) == "61 s ahead")
    }
}

/// Tests message expiry between nodes whose clocks show different times.
@Suite("Expiry over links")
struct LinkExpiryTests {
    private static let day: UInt64 = 86_400_000

    private static func records(expiry: UInt64) -> ByteBuffer {
        var records = ByteBuffer()
        let topic = Array("t".utf8)
        topic.withUnsafeBytes { topic in
            let message = MessageView(
                topic: topic,
                properties: UnsafeRawBufferPointer(start: nil, count: 0),
                payload: topic,
                qos: .atLeastOnce,
                retain: false,
                expiry: expiry
            )
            MessageRecord.appendWithLength(message, qos: .atLeastOnce, to: &records)
        }
        return records
    }

    /// Sends a message that expires at `expiry` on the sender's clock, and returns its expiry at the receiver.
    private static func arrival(
        from sender: LinkClocks,
        to receiver: LinkClocks,
        expiry: UInt64
    ) async throws -> UInt64 {
        let a = try await RunningNode.start("a")
        let b = try await RunningNode.start("b")
        try await a.run { node, _ in node.clocksSet = sender }
        try await b.run { node, _ in node.clocksSet = receiver }
        try await a.meet("b", at: b.address)
        try await b.meet("a", at: a.address)
        try await a.publish(Self.records(expiry: expiry), count: 1, to: "b")
        #expect(try await b.wait { seen, _ in seen.expiries.count == 1 })
        let arrived = try await b.seen().expiries.first
        try await a.stop()
        try await b.stop()
        return try #require(arrived)
    }

    @Test("a message forwarded to a peer keeps its remaining expiry time even if the two nodes' clocks differ")
    func current() async throws {
        let sender = LinkClocks(monotonic: 100 * Self.day, wall: 3 * Self.day)
        let receiver = LinkClocks(monotonic: 7 * Self.day, wall: 900 * Self.day)
        let expiry = try await Self.arrival(
            from: sender,
            to: receiver,
            expiry: sender.monotonic + 10_000
        )
        #expect(expiry == receiver.monotonic + 10_000 - UInt64(PeerClock.delayMax))
    }
}
