import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

@Suite struct SpliceSlowLinkTests: SpliceSuite {
    @Test(
        "a bridge's message in the kernel's send buffer times out only when the socket stops making progress",
        arguments: [0, 60]
    )
    func aMessageInTheKernelTimesOutOnlyWithoutProgress(keepAlive: Int) throws {
        let rig = try SpliceRig { settings, _ in settings.keepAlive = .seconds(keepAlive) }
        rig.fromLocal(self.message("out/a", 1, size: 400_000))
        for second in 1...300 {
            rig.socket = SocketState(acknowledgedBytes: UInt32(1_000 * second), queuedBytes: 400_000 - 1_000 * second)
            rig.advance(.seconds(1))
        }
        rig.advance(.seconds(58))
        #expect(rig.ending == nil)
        rig.advance(.seconds(3))
        #expect(rig.ending != nil)
    }

    @Test("a bridge's acknowledgement timeout is suspended while parts of a WebSocket frame keep arriving")
    func largeFrame() throws {
        let rig = try SpliceRig()
        rig.fromLocal(self.message("out/a", 1))
        for _ in 1...300 {
            rig.progressFromRemote()
            rig.advance(.seconds(1))
        }
        #expect(rig.ending == nil)
        rig.advance(.seconds(61))
        #expect(rig.ending == .acknowledgementTimeout)
    }

    @Test("a bridge times out on a missing acknowledgement even if other packets keep arriving in split TLS records")
    func splitRecords() throws {
        let rig = try SpliceRig()
        rig.fromLocal(self.message("out/a", 1))
        for _ in 1...62 {
            for _ in 1...4 { rig.progressFromRemote() }
            rig.fromRemote(.pingResp)
            rig.advance(.seconds(1))
        }
        #expect(rig.ending == .acknowledgementTimeout)
    }

    @Test("later traffic does not postpone a bridge's timeout for a message that has already left the send buffer")
    func laterTrafficDoesNotHideAMessageThatHasLeft() throws {
        let rig = try SpliceRig()
        rig.fromLocal(self.message("out/a", 1))
        for second in 1...62 {
            rig.fromLocal(self.message("out/a", 0, .atMostOnce))
            rig.socket = SocketState(acknowledgedBytes: UInt32(second), queuedBytes: 1)
            rig.advance(.seconds(1))
        }
        #expect(rig.ending == .acknowledgementTimeout)
    }

    @Test("a bridge doubles its timeout for a large message on each attempt if it cannot observe the upload's progress")
    func theTimeoutDoublesIfProgressIsHidden() throws {
        let rig = try SpliceRig()
        for seconds: Int64 in [60, 120, 240] {
            rig.fromLocal(self.message("out/a", 1, size: 100_000))
            rig.advance(.seconds(seconds - 1))
            #expect(rig.ending == nil)
            rig.advance(.seconds(1))
            #expect(rig.ending == .acknowledgementTimeout)
            rig.reconnect()
        }
    }

    @Test("on a bridge's slow connection, a QoS 0 message overtakes the queued QoS 1 messages that are not yet written")
    func aValueAtQoS0OvertakesAllButALittleOfTheBacklog() throws {
        let rig = try SpliceRig()
        rig.completesWrites = false
        for id: UInt16 in 1...1_000 { rig.fromLocal(self.message("out/a", id, size: 2_000)) }
        #expect(rig.splice.readsLocal || rig.splice.localWindow == 1)
        rig.fromLocal(self.message("out/live", 0, .atMostOnce))
        #expect(self.publishes(rig.toRemote()).map(\.packetID) == Array(1...9) + [0])
        while rig.pendingWrites > 0 { rig.completeWrite() }
        #expect(self.publishes(rig.toRemote()).map(\.packetID) == Array(10...1_000))
    }
}
