import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

@Suite struct SpliceIncomingTests: SpliceSuite {
    @Test(
        "a bridge acknowledges an incoming message only after the local broker has acknowledged it",
        arguments: ProtocolVersion.allCases
    )
    func acknowledgesOnlyAfterTheLocalBroker(version: ProtocolVersion) throws {
        let rig = try SpliceRig(version)
        rig.fromRemote(
            self.message("commands/a", 1, retain: true),
            self.message("commands/b", 2, .exactlyOnce, dup: true),
            self.message("commands/c", 0, .atMostOnce)
        )
        #expect(
            rig.toLocal() == [
                self.message("in/a", 1, retain: true), self.message("in/b", 2, .exactlyOnce, dup: true),
                self.message("in/c", 0, .atMostOnce),
            ]
        )
        #expect(rig.toRemote().isEmpty)
        rig.fromLocal(self.ack(.pubAck, 1, .noMatchingSubscribers), self.ack(.pubRec, 2))
        rig.fromRemote(self.ack(.pubRel, 2), self.ack(.pubRel, 77))
        #expect(rig.toRemote() == [self.ack(.pubAck, 1), self.ack(.pubRec, 2)])
        #expect(rig.toLocal() == [self.ack(.pubRel, 2), self.ack(.pubRel, 77)])
        rig.fromLocal(self.ack(.pubComp, 2), self.ack(.pubComp, 77, .packetIdentifierNotFound))
        #expect(rig.toRemote() == [self.ack(.pubComp, 2), self.ack(.pubComp, 77)])
        #expect(rig.received == 3)
    }

    @Test("a bridge accepts incoming messages beyond its Receive Maximum, even before SUBACK")
    func acceptsAnyNumberOfMessagesEvenBeforeSubAck() throws {
        let rig = try SpliceRig {
            $1.subscribes = true
            $1.local.properties.receiveMaximum = 2
            $1.remote.properties.receiveMaximum = 2
        }
        for id: UInt16 in 1...1100 { rig.fromRemote(self.message("commands/a", id)) }
        #expect(rig.toLocal().count == 1100)
        #expect(rig.splice.readsRemote)
    }

    @Test(
        "a bridge acknowledges incoming messages in order, even if no rule matches or the local broker refuses them",
        arguments: [(QoS.atLeastOnce, AckKind.pubAck), (.exactlyOnce, .pubRec)]
    )
    func unmatchedAndRefusedMessagesAreAcknowledgedInOrder(qos: QoS, kind: AckKind) throws {
        let rig = try SpliceRig()
        rig.fromRemote(
            self.message("commands/a", 1, qos),
            self.message("other", 2, qos),
            self.message("commands/b", 3, qos)
        )
        #expect(rig.toLocal().count == 2)
        rig.fromLocal(self.ack(kind, 3, .notAuthorized))
        #expect(rig.toRemote().isEmpty)
        rig.fromLocal(self.ack(kind, 1))
        #expect(rig.toRemote() == [self.ack(kind, 1), self.ack(kind, 2), self.ack(kind, 3)])
        #expect(rig.rejected == 1)
        #expect(rig.received == 1)
    }

    @Test("a bridge does not acknowledge an incoming message that the local broker refuses with Quota exceeded")
    func aFullLocalBrokerLeavesTheMessageAtTheRemote() throws {
        let rig = try SpliceRig()
        rig.fromRemote(self.message("commands/a", 1))
        rig.fromLocal(self.ack(.pubAck, 1, .quotaExceeded))
        #expect(rig.toRemote().isEmpty)
        #expect(rig.ending == .localQuotaExceeded)
    }

    @Test("a bridge briefly keeps sending outgoing messages after an incoming one exceeds the local broker's quota")
    func aFullLocalBrokerStillDrainsItsQueue() throws {
        let rig = try SpliceRig()
        rig.fromLocal(self.message("out/a", 7))
        rig.fromRemote(self.message("commands/a", 1))
        _ = (rig.toLocal(), rig.toRemote())
        rig.fromLocal(self.ack(.pubAck, 1, .quotaExceeded))
        rig.fromRemote(self.message("commands/a", 2), self.ack(.pubAck, 7))
        #expect(rig.toLocal() == [self.ack(.pubAck, 7)])
        rig.fromLocal(self.message("out/a", 8))
        rig.advance(.seconds(10))
        #expect(rig.toRemote() == [self.message("site/a", 8)])
        #expect(rig.ending == .localQuotaExceeded)
    }

    @Test("a bridge acknowledges and skips an incoming message that is too large", arguments: [200, 100_000])
    func skipsAnOversizeMessage(size: Int) throws {
        let rig = try SpliceRig {
            $1.local.properties.maximumPacketSize = 100
            $1.local.properties.retainAvailable = false
        }
        let bytes = SpliceRig.encode(
            [self.message("commands/a", 1, size: size), self.message("commands/b", 2, retain: true)],
            .v5
        )
        for byte in bytes[..<30] { rig.fromRemote(bytes: [byte]) }
        #expect(rig.rejected == (size == 200 ? 0 : 1))
        rig.fromRemote(bytes: bytes[30...])
        #expect(rig.toRemote() == [self.ack(.pubAck, 1)])
        #expect(rig.toLocal() == [self.message("in/b", 2)])
        #expect(rig.rejected == 1)
    }

    @Test("a bridge acknowledges an incoming message with invalid properties, but does not forward it")
    func rejectsAMessageWithInvalidProperties() throws {
        let rig = try SpliceRig { settings, _ in settings.incoming = ["a"] }
        // The response topic is "#".
        rig.fromRemote(bytes: [0x32, 10, 0, 1, 0x61, 0, 1, 4, 0x08, 0, 1, 0x23])
        #expect(rig.toRemote() == [self.ack(.pubAck, 1)])
        #expect(rig.toLocal().isEmpty)
        #expect(rig.rejected == 1)
    }

    /// The inputs are a topic with `#`, a topic with `+`, a topic alias, and a second CONNACK.
    @Test(
        "a protocol error by the remote broker ends the bridge's connection",
        arguments: [
            [0x30, 4, 0, 1, 0x23, 0], [0x30, 4, 0, 1, 0x2B, 0], [0x30, 6, 0, 0, 3, 0x23, 0, 1], [0x20, 3, 0, 0, 0],
        ] as [[UInt8]]
    )
    func disconnectsOnAProtocolError(bytes: [UInt8]) throws {
        let rig = try SpliceRig()
        rig.fromRemote(bytes: bytes)
        #expect(rig.ending?.description.hasPrefix("the remote broker sent an invalid packet") == true)
        #expect(rig.toLocal().isEmpty)
    }

    @Test(
        "with more than 1,024 open QoS 2 exchanges, a bridge sends its PUBCOMP packets newest first",
        arguments: [UInt16(1_000), 1_100]
    )
    func aFloodOfExchangesIsCompletedNewestFirst(count: UInt16) throws {
        let rig = try SpliceRig()
        for id in 1...count {
            rig.fromRemote(self.message("commands/a", id, .exactlyOnce))
            rig.fromLocal(self.ack(.pubRec, id))
        }
        _ = rig.toRemote()
        // The remote abandons the first exchange, which must not hold up the others.
        for id in 2...count {
            rig.fromRemote(self.ack(.pubRel, id))
            rig.fromLocal(self.ack(.pubComp, id))
        }
        var expected: [Packet] = (2...count).map { self.ack(.pubComp, $0) }
        if count > 1_024 { expected.reverse() }
        #expect(rig.toRemote() == expected)
    }
}
