import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

@Suite struct SpliceOutgoingTests: SpliceSuite {
    @Test(
        "a bridge acknowledges an outgoing message only after the remote broker has acknowledged it",
        arguments: ProtocolVersion.allCases
    )
    func acknowledgesOnlyAfterTheRemote(version: ProtocolVersion) throws {
        let rig = try SpliceRig(version)
        rig.fromLocal(
            self.message("out/a", 65_535, retain: true, dup: true),
            self.message("out/b", 1, .exactlyOnce),
            self.message("out/c", 0, .atMostOnce)
        )
        #expect(
            rig.toRemote() == [
                self.message("site/a", 65_535, retain: true, dup: true), self.message("site/b", 1, .exactlyOnce),
                self.message("site/c", 0, .atMostOnce),
            ]
        )
        #expect(rig.toLocal().isEmpty)
        rig.fromRemote(self.ack(.pubRec, 1), self.ack(.pubRec, 1), self.ack(.pubAck, 65_535))
        #expect(rig.toLocal() == [self.ack(.pubRec, 1), self.ack(.pubAck, 65_535)])
        #expect(rig.toRemote().isEmpty)
        rig.fromLocal(self.ack(.pubRel, 1))
        #expect(rig.toRemote() == [self.ack(.pubRel, 1)])
        #expect(rig.toLocal().isEmpty)
        rig.fromRemote(self.ack(.pubComp, 1))
        #expect(rig.toLocal() == [self.ack(.pubComp, 1)])
        #expect(rig.sent == 3)
        #expect(rig.splice.deadline == nil)
    }

    @Test("after sending PUBREL, a bridge reuses the packet identifier only once PUBCOMP has arrived")
    func aReleasedIdentifierIsReusedOnlyAfterItsCompletion() throws {
        let rig = try SpliceRig()
        rig.fromLocal(self.ack(.pubRel, 5), self.message("out/a", 5, .exactlyOnce))
        #expect(rig.toRemote() == [self.ack(.pubRel, 5)])
        rig.fromRemote(self.ack(.pubComp, 5, .packetIdentifierNotFound))
        #expect(rig.toLocal() == [self.ack(.pubComp, 5)])
        #expect(rig.toRemote() == [self.message("site/a", 5, .exactlyOnce)])
    }

    @Test("a bridge answers an unknown PUBREC with PUBREL, and ignores other unknown acknowledgements")
    func respondsToAnUnknownReceiptAndIgnoresOtherUnknownAcknowledgements() throws {
        let rig = try SpliceRig { settings, _ in settings.outgoing = ["out/#"] }
        rig.fromLocal(self.message("out/a", 1))
        _ = rig.toRemote()
        rig.fromRemote(self.ack(.pubAck, 7), self.ack(.pubComp, 1), self.ack(.pubComp, 8), self.ack(.pubRec, 9))
        #expect(rig.toRemote() == [self.ack(.pubRel, 9)])
        #expect(rig.toLocal().isEmpty)
        #expect(rig.ending == nil)
    }

    @Test(
        "if PUBREC arrives for a message that a bridge has yet to resend, the bridge resends it before sending PUBREL"
    )
    func anEarlyReceiptDoesNotReleaseAMessageThatIsThenResent() throws {
        let rig = try SpliceRig()
        rig.fromRemote(self.ack(.pubRec, 1), self.ack(.pubRec, 9))
        rig.fromLocal(self.message("out/a", 1, .exactlyOnce, dup: true))
        rig.advance(.seconds(5))
        #expect(rig.toRemote() == [self.message("site/a", 1, .exactlyOnce, dup: true)])
        rig.fromRemote(self.ack(.pubRec, 1))
        rig.fromLocal(self.ack(.pubRel, 1))
        rig.fromRemote(self.ack(.pubComp, 1))
        rig.advance(.seconds(1))
        #expect(rig.toRemote() == [self.ack(.pubRel, 1), self.ack(.pubRel, 9)])
    }

    @Test(
        "a bridge downgrades QoS 2 to the remote broker's Maximum QoS, but completes the local QoS 2 exchange",
        arguments: [QoS.atMostOnce, .atLeastOnce]
    )
    func lowersQoSAndCompletesTheLocalHandshake(qos: QoS) throws {
        let rig = try SpliceRig { $1.remote.properties.maximumQoS = qos }
        rig.fromLocal(self.message("out/a", 1, .exactlyOnce, dup: true))
        if qos == .atLeastOnce {
            #expect(rig.toRemote() == [self.message("site/a", 1, dup: true)])
            #expect(rig.toLocal().isEmpty)
            rig.fromRemote(self.ack(.pubAck, 1))
        } else {
            #expect(rig.toRemote() == [self.message("site/a", 0, .atMostOnce)])
        }
        rig.fromLocal(self.ack(.pubRel, 1))
        #expect(rig.toLocal() == [self.ack(.pubRec, 1), self.ack(.pubComp, 1)])
        #expect(rig.toRemote().isEmpty)
        #expect(rig.sent == 1)
    }

    @Test(
        "a bridge clears the retain flag if its settings or the remote broker do not allow retained messages",
        arguments: [true, false]
    )
    func dropsTheRetainFlag(bySetting: Bool) throws {
        let rig = try SpliceRig {
            $0.forwardsRetain = !bySetting
            $1.remote.properties.retainAvailable = bySetting
        }
        rig.fromLocal(self.message("out/a", 1, retain: true))
        #expect(rig.toRemote() == [self.message("site/a", 1)])
    }

    @Test(
        "a bridge forwards MQTT 5 properties, except for topic aliases and subscription identifiers",
        arguments: [ProtocolVersion.v5, .v311]
    )
    func forwardsPropertiesExceptThoseOfOneHop(version: ProtocolVersion) throws {
        let rig = try SpliceRig(version)
        var kept = Properties()
        kept.messageExpiryInterval = 30
        kept.responseTopic = "reply"
        kept.userProperties = [UserProperty("a", "b")]
        var all = kept
        all.subscriptionIdentifiers = [300]
        if version != .v5 { kept = Properties() }
        rig.fromRemote(self.message("commands/a", 1, properties: all))
        #expect(rig.toLocal() == [self.message("in/a", 1, properties: kept)])
        all.topicAlias = 1
        rig.fromLocal(self.message("out/a", 1, properties: all), self.message("out/b", 2))
        #expect(rig.toRemote() == [self.message("site/a", 1, properties: kept), self.message("site/b", 2)])
    }

    @Test("a bridge's in-flight window is the smaller of its own limit and the remote broker's Receive Maximum")
    func observesTheSmallestWindow() throws {
        #expect(try SpliceRig(.v311).splice.localWindow == 20)
        #expect(try SpliceRig(.v311) { settings, _ in settings.maximumInflight = 1000 }.splice.localWindow == 1000)
        let rig = try SpliceRig {
            $0.maximumInflight = 10
            $1.remote.properties.receiveMaximum = 1
        }
        #expect(rig.splice.localWindow == 1)
        rig.fromLocal(self.message("out/a", 1), self.message("out/a", 2), self.message("out/a", 0, .atMostOnce))
        #expect(rig.toRemote() == [self.message("site/a", 1), self.message("site/a", 0, .atMostOnce)])
        rig.fromRemote(self.ack(.pubAck, 1))
        #expect(rig.toRemote() == [self.message("site/a", 2)])
    }

    @Test("a bridge limits its bytes in flight, and sends a message above that limit alone")
    func limitsBytesInFlightButSendsALargerMessageAlone() throws {
        let rig = try SpliceRig { settings, _ in settings.service = .eventGrid }
        rig.fromLocal(self.message("out/a", 1), self.message("out/a", 2, size: 70_000), self.message("out/a", 3))
        for id: UInt16 in 1...3 {
            #expect(rig.toRemote().count == 1)
            rig.fromRemote(self.ack(.pubAck, id))
        }
        #expect(rig.sent == 3)
    }

    @Test(
        "a bridge does not exceed a cloud service's message and byte rate limits in any second",
        arguments: [(1, 100), (20_000, 26)]
    )
    func noSecondExceedsTheRates(size: Int, limit: Int) throws {
        let rig = try SpliceRig { settings, _ in settings.service = .aws }
        for _ in 0..<3 * limit { rig.fromLocal(self.message("out/a", 0, .atMostOnce, size: size)) }
        var counts: [Int] = []
        for _ in 0..<330 {
            counts.append(rig.toRemote().count)
            rig.advance(.milliseconds(10))
        }
        let peak = counts.indices.map { counts[$0...].prefix(100).reduce(0, +) }.max() ?? 0
        #expect(peak <= limit)
        #expect(rig.sent == 3 * limit)
    }

    @Test("a bridge stops reading from one broker while writes to the other broker are blocked, but never pauses both")
    func aFullSocketPausesTheOtherSideButNeverBoth() throws {
        let rig = try SpliceRig()
        rig.setWritable(remote: false)
        #expect(!rig.splice.readsLocal && rig.splice.readsRemote)
        rig.setWritable(local: false, remote: false)
        #expect(rig.splice.readsLocal && !rig.splice.readsRemote)
        rig.fromLocal(self.message("out/a", 1))
        #expect(rig.toRemote().isEmpty)
        rig.setWritable(local: false)
        #expect(rig.splice.readsLocal && !rig.splice.readsRemote)
        #expect(rig.toRemote() == [self.message("site/a", 1)])
        rig.advance(.seconds(600))
        #expect(rig.ending == nil)
    }

    @Test("a bridge with too many unsent bytes stops reading messages, but still forwards acknowledgements")
    func heldMessagesAreBoundedAndDoNotBlockAcknowledgements() throws {
        let rig = try SpliceRig {
            $0.messageRate = 1
            $1.remote.properties.receiveMaximum = 2
        }
        rig.fromLocal(
            self.message("out/a", 1, .exactlyOnce),
            self.message("out/a", 2, size: 2 << 20),
            self.message("out/a", 0, .atMostOnce, size: 5 << 20),
            self.message("out/a", 0, .atMostOnce)
        )
        #expect(rig.rejected == 1)
        #expect(!rig.splice.readsLocal)
        #expect(rig.splice.localWindow == 1)
        _ = rig.toRemote()
        rig.fromRemote(self.ack(.pubRec, 1))
        #expect(rig.splice.readsLocal)
        rig.fromLocal(self.ack(.pubRel, 1))
        rig.fromRemote(self.message("commands/a", 9))
        #expect(rig.splice.readsLocal)
        rig.fromLocal(self.ack(.pubAck, 9))
        #expect(rig.toRemote() == [self.ack(.pubRel, 1), self.ack(.pubAck, 9)])
        rig.fromRemote(self.ack(.pubComp, 1))
        rig.advance(.seconds(3))
        #expect(rig.splice.readsLocal)
        #expect(rig.splice.localWindow == 2)
    }
}
