import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

@Suite struct SpliceFailureTests: SpliceSuite {
    @Test("a bridge reports at most one rejected message a minute, but moves all of them to the dead-letter queue")
    func reportsOneRejectionAMinute() throws {
        let rig = try SpliceRig()
        for id: UInt16 in 1...3 {
            rig.fromLocal(self.message("old/\(id)", id))
            rig.advance(.seconds(30))
        }
        let reason = "it no longer matches an outgoing rule"
        #expect(rig.notices == ["old/1", "old/3"].map { SpliceNotice.rejected(topic: $0, size: 8, reason: reason) })
        #expect(rig.deadLetters == [1, 2, 3])
    }

    @Test("a bridge acknowledges but does not forward an outgoing message that is too large or has no valid topic")
    func rejectsMessagesThatCannotBeSent() throws {
        let rig = try SpliceRig {
            $0.service = .aws
            $0.outgoing = [BridgeRule("out/#", as: "#")]
            $1.remote.properties.maximumPacketSize = 100
        }
        rig.fromLocal(
            self.message("out/a", 1, size: 93),
            self.message("out/1/2/3/4/5/6/7/8/9", 2),
            self.message("out", 3),
            self.message("removed", 4)
        )
        #expect(
            rig.toLocal() == [self.ack(.pubAck, 1), self.ack(.pubAck, 2), self.ack(.pubAck, 3), self.ack(.pubAck, 4)]
        )
        rig.fromLocal(self.message("out/a", 5, size: 92), self.message("out/1/2/3/4/5/6/7/8", 6))
        #expect(rig.toRemote() == [self.message("a", 5, size: 92), self.message("1/2/3/4/5/6/7/8", 6)])
        #expect(rig.rejected == 4)
    }

    @Test("a bridge forwards the PUBREL of a QoS 2 message that was too large to send to the remote broker")
    func releasesTheIdentifierOfAnUnsentMessage() throws {
        let rig = try SpliceRig { settings, _ in settings.maximumPacketSize = 2000 }
        rig.fromLocal(self.message("out/a", 1, .exactlyOnce, size: 2000))
        #expect(rig.toLocal() == [self.ack(.pubRec, 1)])
        rig.fromLocal(self.ack(.pubRel, 1))
        #expect(rig.toRemote() == [self.ack(.pubRel, 1)])
    }

    @Test(
        "throttling by the remote broker halves a bridge's in-flight window, which then recovers gradually",
        arguments: [0x93, 0x96, 0x97] as [UInt8],
        [true, false]
    )
    func halvesTheWindowAndRecovers(code: UInt8, disconnects: Bool) throws {
        let rig = try SpliceRig {
            $0.messageRate = 1000
            $1.remote.properties.receiveMaximum = 100
        }
        for window in [50, 25, 12, 6] {
            rig.fromLocal(self.message("out/a", 1), self.message("out/a", 2))
            rig.fromRemote(bytes: disconnects ? [0xE0, 1, code] : [0x40, 3, 0, 1, code, 0x40, 3, 0, 2, code])
            #expect(rig.ending == (disconnects ? .throttled(ReasonCode(rawValue: code)) : nil))
            #expect(rig.toLocal().isEmpty)
            rig.reconnect()
            #expect(rig.splice.localWindow == window)
        }
        rig.advance(.seconds(60))
        #expect(rig.splice.localWindow == 16)
        rig.advance(.seconds(3600))
        #expect(rig.splice.localWindow == 100)
    }

    @Test(
        "a bridge halves its message rate after a DISCONNECT with the reason Message rate too high",
        arguments: [40, nil] as [Int?]
    )
    func halvesTheConfiguredOrMeasuredRate(rate: Int?) throws {
        let rig = try SpliceRig { settings, _ in settings.messageRate = rate }
        for _ in 0..<40 { rig.fromLocal(self.message("out/a", 0, .atMostOnce)) }
        rig.fromRemote(.disconnect(Disconnect(reason: .messageRateTooHigh)))
        rig.reconnect()
        for _ in 0..<40 { rig.fromLocal(self.message("out/a", 0, .atMostOnce)) }
        rig.advance(.seconds(1))
        #expect((18...20).contains(rig.toRemote().count))
    }

    @Test("after a message has caused repeated disconnects, a bridge waits for a PINGRESP before resending the message")
    func blamesNoMessageWithoutAPingResponse() throws {
        let rig = try SpliceRig()
        for attempt in 1...10 {
            rig.fromRemote(.pingResp)
            rig.fromLocal(self.message("out/a", 1))
            #expect(rig.toRemote() == [attempt <= 3 ? self.message("site/a", 1) : .pingReq])
            rig.fromRemote(.disconnect(Disconnect(reason: .packetTooLarge)))
            rig.reconnect()
        }
        #expect(rig.rejected == 0)
    }

    @Test(
        "a bridge does not give up on a message because of unrelated disconnects, such as timeouts or network failures",
        arguments: ["timeout", "network", "takeover", "shutdown", "progress"]
    )
    func otherEndingsNeverBlameAMessage(cause: String) throws {
        let rig = try SpliceRig()
        for attempt: UInt16 in 1...10 {
            let id = cause == "progress" ? attempt : 1
            rig.fromLocal(self.message("out/a", id, dup: true))
            #expect(rig.toRemote() == [self.message("site/a", id, dup: true)])
            switch cause {
            case "timeout": rig.advance(.seconds(60))
            case "takeover": rig.fromRemote(.disconnect(Disconnect(reason: .sessionTakenOver)))
            case "shutdown": rig.fromRemote(.disconnect(Disconnect(reason: .serverShuttingDown)))
            default: break
            }
            rig.splice.onRemoteClosed(byPeer: cause != "network", now: rig.now)
            rig.reconnect()
        }
    }

    @Test("a bridge's acknowledgement timeout starts when the message's last byte has been written")
    func theTimeoutStartsWhenTheLastByteHasLeft() throws {
        let rig = try SpliceRig()
        rig.completesWrites = false
        rig.fromLocal(self.message("out/a", 1, size: 100_000))
        while rig.pendingWrites > 0 {
            rig.advance(.seconds(50))
            rig.completeWrite()
        }
        rig.advance(.seconds(59))
        #expect(rig.ending == nil)
        rig.advance(.seconds(1))
        #expect(rig.ending == .acknowledgementTimeout)
    }

    @Test("acknowledgements of later messages do not postpone a bridge's timeout for an earlier message")
    func laterAcknowledgementsDoNotHideADiscardedMessage() throws {
        let rig = try SpliceRig()
        rig.fromLocal(self.message("out/a", 1), self.message("out/a", 2))
        rig.advance(.seconds(59))
        rig.fromRemote(self.ack(.pubAck, 2))
        rig.advance(.seconds(1))
        #expect(rig.ending == .acknowledgementTimeout)
    }

    @Test("a bridge does not time out while acknowledgements or parts of a large packet keep arriving slowly")
    func slowProgressIsNoTimeout() throws {
        let rig = try SpliceRig()
        for id: UInt16 in 1...4 { rig.fromLocal(self.message("out/a", id, .exactlyOnce)) }
        for id: UInt16 in 1...4 {
            rig.advance(.seconds(50))
            rig.fromRemote(self.ack(.pubRec, id))
            rig.fromLocal(self.ack(.pubRel, id))
        }
        let large = SpliceRig.encode([self.message("commands/a", 1, size: 100_000)], .v5)
        for start in stride(from: 0, to: 80_000, by: 20_000) {
            rig.advance(.seconds(50))
            rig.fromRemote(bytes: large[start..<start + 20_000])
        }
        #expect(rig.ending == nil)
        rig.advance(.seconds(60))
        #expect(rig.ending == .acknowledgementTimeout)
    }
}
