import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

/// Faults of the link or of the remote broker must not be blamed on messages.
@Suite struct SpliceBlameTests: SpliceSuite {
    @Test(
        "a bridge does not give up on a message just because connection resets keep interrupting it",
        arguments: [1, 30, 50]
    )
    func keepsAMessageThatResetsKeepInterrupting(lifetime: Int) throws {
        let rig = try SpliceRig(.v311)
        var transmissions = 0
        for _ in 1...30 {
            rig.fromLocal(self.message("out/a", 1))
            for _ in 1...lifetime {
                if self.receivesMessage(rig) { transmissions += 1 }
                rig.advance(.seconds(1))
            }
            rig.splice.onRemoteClosed(byPeer: true, now: rig.now)
            rig.reconnect()
        }
        #expect(rig.rejected == 0)
        #expect(transmissions >= 15)
    }

    @Test(
        "a bridge gives up on a message that seems to cause disconnects only if the final disconnect follows promptly",
        arguments: [1, 30] as [Int64]
    )
    func rejectsOnlyIfTheLastCloseIsPrompt(lastDelay: Int64) throws {
        let rig = try SpliceRig(.v311)
        for attempt in 1...6 {
            rig.fromLocal(self.message("out/a", 1))
            if attempt == 6 {
                rig.fromLocal(self.message("out/witness", 2))
                #expect(self.receivesMessage(rig))
                rig.fromRemote(self.ack(.pubAck, 2))
                rig.advance(.seconds(3))
                #expect(rig.toRemote().isEmpty)
                rig.advance(.seconds(1))
            }
            #expect(self.receivesMessage(rig))
            rig.advance(.seconds(attempt == 6 ? lastDelay : 1))
            rig.splice.onRemoteClosed(byPeer: true, now: rig.now)
            rig.reconnect()
        }
        rig.fromLocal(self.message("out/a", 1))
        #expect(rig.rejected == (lastDelay == 1 ? 1 : 0))
    }

    @Test("a large incoming packet does not postpone a bridge's timeout for a message that the remote broker ignored")
    func largeIncomingPacketsDoNotHideADiscardedMessage() throws {
        let rig = try SpliceRig()
        rig.fromLocal(self.message("out/a", 1), self.message("out/a", 2))
        rig.fromRemote(self.ack(.pubAck, 2))
        rig.advance(.seconds(59))
        rig.fromRemote(bytes: SpliceRig.encode([self.message("commands/a", 1, size: 30_000)], .v5).dropLast())
        rig.advance(.seconds(1))
        #expect(rig.ending == .acknowledgementTimeout)
    }

    @Test("a bridge sends at most 16,384 messages while the first of them is unacknowledged")
    func limitsTheMessagesThatOvertakeAnUnacknowledgedOne() throws {
        let rig = try SpliceRig()
        for id: UInt16 in 1...16_384 {
            rig.fromLocal(self.message("out/a", id))
            if id > 1 { rig.fromRemote(self.ack(.pubAck, id)) }
        }
        rig.fromLocal(self.message("out/a", 16_385))
        #expect(rig.toRemote().count == 16_384)
        rig.fromRemote(self.ack(.pubAck, 1))
        #expect(rig.toRemote() == [self.message("site/a", 16_385)])
    }

    /// Returns whether the remote broker receives a message. A pending ping is answered first.
    private func receivesMessage(_ rig: SpliceRig) -> Bool {
        let packets = rig.toRemote()
        guard packets == [.pingReq] else { return !packets.isEmpty }
        rig.fromRemote(.pingResp)
        return !rig.toRemote().isEmpty
    }
}
