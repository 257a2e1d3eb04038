import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

@Suite struct SpliceFallbackTests: SpliceSuite {
    @Test("a bridge switches between QoS 2 and its QoS 1 fallback only after the messages in flight have completed")
    func finishesMessagesInFlightBeforeChangingQoS() throws {
        let rig = try SpliceRig { $1.fallback = QoSFallback(isWanted: true, resumed: [1]) }
        rig.fromLocal(self.message("out/a", 1, .exactlyOnce), self.message("out/a", 2, .exactlyOnce))
        rig.fromRemote(self.ack(.pubRec, 1))
        rig.fromLocal(self.ack(.pubRel, 1))
        #expect(rig.toRemote() == [self.message("site/a", 1, .exactlyOnce), self.ack(.pubRel, 1)])
        rig.fromRemote(self.ack(.pubComp, 1))
        rig.splice.setFallback(false, now: rig.now)
        rig.fromLocal(self.message("out/a", 3, .exactlyOnce))
        #expect(rig.toRemote() == [self.message("site/a", 2)])
        rig.fromRemote(self.ack(.pubAck, 2))
        #expect(rig.toRemote() == [self.message("site/a", 3, .exactlyOnce)])
        #expect(rig.toLocal().last == self.ack(.pubRec, 2, .unspecifiedError))
        #expect(rig.rejected == 0)
    }

    @Test(
        "a bridge postpones a PUBLISH or SUBSCRIBE that makes the remote broker disconnect, and sends the others",
        arguments: ["state", "denied/#", "site/retained"],
        [QoS.atMostOnce, .atLeastOnce]
    )
    func withholdsOnlyThePacketThatClosesTheConnection(denied: String, stateQoS: QoS) throws {
        let rig = try SpliceRig(.v311, starts: false) {
            $0.stateTopic = "state"
            $0.incoming = [BridgeRule("denied/#"), BridgeRule("allowed/#")]
            $1.subscribes = true
            $1.stateQoS = stateQoS
        }
        let retained = self.message("out/retained", 0, .atMostOnce, retain: true)
        var accepted: Set<String>?
        for _ in 1...5 where accepted == nil {
            rig.fromLocal(retained, self.message("out/other", 0, .atMostOnce, retain: true), self.message("out/a", 1))
            accepted = self.serve(rig, closingOn: denied)
        }
        let all: Set = ["state", "denied/#", "allowed/#", "site/retained", "site/other", "site/a"]
        #expect(accepted == all.subtracting([denied]))
        #expect(rig.notices.contains { if case .withholding(let text?) = $0 { text.contains(denied) } else { false } })

        rig.advance(.seconds(1))
        _ = self.serve(rig, closingOn: denied)
        rig.advance(.seconds(60))
        rig.fromLocal(retained)
        #expect(self.serve(rig, closingOn: "")?.contains(denied) == true)
        #expect(rig.notices.contains(.withholding(nil)))
    }

    /// Returns the accepted topics and filters, or nil after a close, which discards pending responses.
    private func serve(_ rig: SpliceRig, closingOn denied: String) -> Set<String>? {
        var names: Set<String> = []
        while case let batch = rig.toRemote(), !batch.isEmpty {
            var acknowledgements: [Packet] = []
            for packet in batch {
                switch packet {
                case .publish(let publish):
                    names.insert(publish.topic)
                    if publish.qos != .atMostOnce { acknowledgements.append(self.ack(.pubAck, publish.packetID)) }
                case .subscribe(let request):
                    names.formUnion(request.subscriptions.map(\.filter))
                    acknowledgements.append(
                        .subAck(
                            SubAck(packetID: request.packetID, reasons: request.subscriptions.map { _ in .success })
                        )
                    )
                default:
                    acknowledgements.append(.pingResp)
                }
            }
            if names.contains(denied) {
                rig.splice.onRemoteClosed(byPeer: true, now: rig.now)
                rig.fromLocal()
                rig.splice = Splice(plan: rig.plan, setup: rig.setup, memory: rig.splice.memory, now: rig.now)
                return nil
            }
            for acknowledgement in acknowledgements { rig.fromRemote(acknowledgement) }
        }
        return names
    }
}
