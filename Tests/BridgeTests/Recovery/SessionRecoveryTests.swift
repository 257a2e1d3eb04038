import NIOCore
import Testing

@testable import DunlinBridgeCore

@Suite("Choosing the identifiers to release")
struct SessionRecoveryTests {
    private struct Bridge {
        var recovery = SessionRecovery(sendsExactlyOnce: true, packetIDMax: 5)
        var local = SessionRecovery.LocalState(isPaired: true, packetIDs: [3, 4], hasDropped: false)

        /// Returns the released identifiers.
        mutating func connect(
            _ peers: PeerActivity = PeerActivity(),
            seconds: ClosedRange<Int64> = 0...0,
            isPresent: Bool = true,
            acknowledgements: Int = .max
        ) -> [UInt16] {
            let now = SessionRecoveryTests.time(seconds.lowerBound)
            var sweep = self.recovery.onConnected(
                isSessionPresent: isPresent,
                local: self.local,
                peers: peers,
                now: now
            )
            let released = SessionRecoveryTests.take(from: &sweep)
            for packetID in released.prefix(acknowledgements) { sweep?.onComplete(packetID) }
            self.recovery.onDisconnected(sweep: sweep, lastHeard: SessionRecoveryTests.time(seconds.upperBound))
            return released
        }
    }

    private let all: [UInt16] = [3, 4, 5, 1, 2]
    private let foreign: [UInt16] = [5, 1, 2]

    private static func time(_ seconds: Int64) -> NIODeadline { .uptimeNanoseconds(0) + .seconds(seconds) }

    private static func take(from sweep: inout ReleaseSweep?) -> [UInt16] {
        var bytes = ByteBuffer()
        var released: [UInt16] = []
        sweep?.write(into: &bytes)
        while let packet = bytes.readInteger(as: UInt32.self), packet >> 16 == 0x6202 {
            released.append(UInt16(packet & 0xFFFF))
        }
        return released
    }

    @Test("on a standalone node, a bridge sends PUBREL for stale IDs only if its local session is new or lost messages")
    func singleNode() {
        var bridge = Bridge()
        #expect(bridge.connect() == [])
        bridge = Bridge()
        bridge.local.hasDropped = true
        #expect(bridge.connect() == self.foreign)
        #expect(bridge.connect() == [])
        bridge.local.isPaired = false
        #expect(bridge.connect() == self.all)
        #expect(bridge.connect(isPresent: false) == [])
        bridge.recovery = SessionRecovery(sendsExactlyOnce: false)
        #expect(bridge.connect() == [])
    }

    @Test("after a failover, a bridge sends PUBREL first for unused packet identifiers, and later for all identifiers")
    func takeover() {
        var bridge = Bridge()
        let peers = PeerActivity(hasPeers: true, isTakeover: true, isPeerUnreachable: true)
        #expect(bridge.connect(peers, acknowledgements: 1) == self.foreign)
        #expect(bridge.connect(peers) == self.foreign)
        #expect(bridge.connect(peers, acknowledgements: 1) == self.all)
        #expect(bridge.connect() == self.all)
        #expect(bridge.connect() == [])
    }

    @Test(
        "a bridge that lost its connection soon after a partition sends PUBREL for all identifiers when it reconnects",
        arguments: [false, true]
    )
    func proof(outlasts: Bool) {
        var bridge = Bridge()
        _ = bridge.connect(seconds: 0...(outlasts ? 200 : 110))
        let peers = PeerActivity(hasPeers: true, lastContested: Self.time(100))
        #expect(bridge.connect(peers, seconds: 300...300) == (outlasts ? [] : self.all))
        #expect(bridge.connect(peers, seconds: 301...301) == [])
    }

    @Test(
        "after a takeover of its remote session, a bridge sends PUBREL for all packet identifiers only in a cluster",
        arguments: [false, true]
    )
    func takenOver(hasPeers: Bool) {
        var bridge = Bridge()
        let peers = PeerActivity(hasPeers: hasPeers)
        _ = bridge.connect(peers)
        bridge.recovery.onTakenOver()
        #expect(bridge.connect(peers) == (hasPeers ? self.all : []))
        #expect(bridge.connect(peers) == [])
    }

    @Test("a bridge skips its PUBRELs for stale packet identifiers once they have gone unanswered on three connections")
    func refused() {
        var bridge = Bridge()
        let peers = PeerActivity(hasPeers: true)
        #expect(!bridge.recovery.needsCleanStart(isPaired: false))
        for _ in 0..<3 { #expect(bridge.connect(peers, acknowledgements: 0) == self.foreign) }
        #expect(bridge.recovery.needsCleanStart(isPaired: false))
        #expect(!bridge.recovery.needsCleanStart(isPaired: true))
        #expect(bridge.connect(peers) == [])
        #expect(bridge.recovery.fallback.isWanted)
        #expect(bridge.connect(peers) == self.all)
        #expect(!bridge.recovery.fallback.isWanted)
    }

    @Test("a bridge completes PUBREL and PUBCOMP for all 65,535 packet identifiers in four round trips")
    func wholeRange() {
        var sweep: ReleaseSweep? = ReleaseSweep(from: .max, keeping: [], packetIDMax: .max)
        var released: [UInt16] = []
        for _ in 0..<4 {
            #expect(sweep?.isFinished == false)
            let round = Self.take(from: &sweep)
            for packetID in round { sweep?.onComplete(packetID) }
            released += round
        }
        #expect(sweep?.isFinished == true)
        #expect(released == [UInt16.max] + Array(1..<UInt16.max))
    }
}
