import NIOCore
import Protocol
import Testing

@testable import DunlinBridgeCore

@Suite struct SpliceControlTests: SpliceSuite {
    private func subscribe(_ id: UInt16, _ filters: String..., qos: QoS = .atLeastOnce) -> Packet {
        let subscriptions = filters.map {
            Subscription(
                filter: $0,
                maximumQoS: qos,
                noLocal: true,
                retainAsPublished: true,
                retainHandling: .send
            )
        }
        return .subscribe(Subscribe(packetID: id, subscriptions: subscriptions))
    }

    private func state(_ value: String, _ id: UInt16) -> Packet {
        let qos: QoS = id == 0 ? .atMostOnce : .atLeastOnce
        return .publish(
            Publish(topic: "state", payload: ByteBuffer(string: value), qos: qos, retain: true, packetID: id)
        )
    }

    @Test(
        "a bridge's SUBSCRIBE uses a packet identifier about 32,768 away from those of its messages in flight",
        arguments: [(100, 32_868), (32_768, 1), (40_000, 7232)] as [(UInt16, UInt16)]
    )
    func subscribesHalfTheRangeAway(inFlight: UInt16, id: UInt16) throws {
        let rig = try SpliceRig(starts: false) { $1.subscribes = true }
        #expect(rig.toLocal() == [.pingReq])
        rig.fromLocal(self.message("out/a", inFlight), self.message("out/a", id))
        #expect(
            rig.toRemote() == [self.subscribe(id, "commands/#", qos: .exactlyOnce), self.message("site/a", inFlight)]
        )
        rig.fromRemote(.subAck(SubAck(packetID: id, reasons: [.grantedQoS1])))
        #expect(rig.toRemote() == [self.message("site/a", id)])
        #expect(rig.notices == [.lowerQoS(.atLeastOnce), .subscribed])
    }

    @Test("the bridge subscribes again only if the remote session was lost", arguments: [true, false])
    func subscribesAgainOnlyIfTheSessionWasLost(isPresent: Bool) throws {
        let rig = try SpliceRig(starts: false) { $1.remote.sessionPresent = isPresent }
        rig.advance(.seconds(1))
        #expect(rig.toRemote().count == (isPresent ? 0 : 1))
    }

    @Test(
        "a bridge treats a filter as unsubscribed only if the remote broker's UNSUBACK confirms it",
        arguments: [ProtocolVersion.v5, .v311]
    )
    func reportsOnlyConfirmedRemovals(version: ProtocolVersion) throws {
        let rig = try SpliceRig(version, starts: false) { $1.removedFilters = ["a", "b"] }
        rig.fromLocal(.pingResp)
        #expect(rig.toRemote() == [.unsubscribe(Unsubscribe(packetID: 32_768, filters: ["a", "b"]))])
        rig.fromRemote(.unsubAck(UnsubAck(packetID: 32_768, reasons: [.notAuthorized, .noSubscriptionExisted])))
        #expect(rig.notices == [.subscribed, .unsubscribed(version == .v5 ? ["b"] : ["a", "b"])])
    }

    @Test("a bridge splits its filters over several SUBSCRIBE packets to respect a cloud service's limit per packet")
    func splitsFiltersAtTheServiceLimit() throws {
        let rig = try SpliceRig(starts: false) {
            $0.service = .aws
            $0.incoming = (1...9).map { BridgeRule("\($0)", qos: .exactlyOnce) }
            $1.subscribes = true
        }
        rig.fromLocal(.pingResp)
        #expect(
            rig.toRemote() == [
                self.subscribe(32_768, "1", "2", "3", "4", "5", "6", "7", "8"), self.subscribe(32_769, "9"),
            ]
        )
        rig.fromRemote(.subAck(SubAck(packetID: 32_769, reasons: [.grantedQoS1])))
        #expect(rig.notices.isEmpty)
    }

    @Test(
        "a bridge retries a refused or unanswered subscription after a minute, and keeps sending meanwhile",
        arguments: [true, false]
    )
    func keepsSendingAndRetriesAFailedSubscription(isRefused: Bool) throws {
        let rig = try SpliceRig {
            $0.incoming = ["a", "b"]
            $1.subscribes = true
        }
        rig.advance(.seconds(19))
        #expect(rig.notices.isEmpty)
        if isRefused {
            rig.fromRemote(.subAck(SubAck(packetID: 32_768, reasons: [.grantedQoS1, .notAuthorized])))
        } else {
            rig.advance(.seconds(1))
        }
        #expect(rig.notices.count == 1 && rig.notices != [.subscribed])
        rig.advance(.seconds(59))
        rig.fromLocal(self.message("out/a", 1))
        #expect(rig.toRemote() == [self.message("site/a", 1)])
        rig.advance(.seconds(1))
        #expect(rig.toRemote() == [isRefused ? self.subscribe(32_769, "b") : self.subscribe(32_769, "a", "b")])
        rig.fromRemote(
            .subAck(SubAck(packetID: 32_769, reasons: Array(repeating: .grantedQoS1, count: isRefused ? 1 : 2)))
        )
        #expect(rig.notices.last == .subscribed)
    }

    @Test(
        "a bridge uses the Server Keep Alive, and times out on an unresponsive remote broker even while sending to it"
    )
    func pingsAtTheServersIntervalAndDetectsSilenceWhileSending() throws {
        let rig = try SpliceRig { $1.remote.properties.serverKeepAlive = 10 }
        rig.advance(.seconds(5))
        rig.fromRemote(self.message("commands/a", 0, .atMostOnce))
        rig.advance(.seconds(5))
        #expect(rig.toRemote() == [.pingReq])
        rig.fromRemote(.pingResp)
        for _ in 0..<20 {
            #expect(rig.ending == nil)
            rig.fromLocal(self.message("out/a", 0, .atMostOnce))
            rig.advance(.seconds(1))
        }
        #expect(rig.ending == .keepAliveTimeout)
    }

    @Test("a bridge's slow write times out only when it stops making progress", arguments: [0, 60])
    func aWriteTimesOutOnlyWithoutProgress(keepAlive: Int) throws {
        let rig = try SpliceRig { settings, _ in settings.keepAlive = .seconds(keepAlive) }
        rig.completesWrites = false
        rig.fromLocal(self.message("out/a", 1, size: 200_000))
        for _ in 0..<5 {
            rig.advance(.seconds(50))
            rig.completeWrite()
        }
        #expect(rig.ending == nil)
        rig.advance(.seconds(60))
        #expect(rig.ending == .keepAliveTimeout)
    }

    @Test(
        "a bridge's state topic message counts towards the in-flight window, and its refusal does not stop the bridge"
    )
    func theStateTopicUsesTheWindowAndMayBeRefused() throws {
        let rig = try SpliceRig(starts: false) {
            $0.stateTopic = "state"
            $1.remote.properties.receiveMaximum = 1
        }
        rig.fromLocal(self.message("out/a", 1))
        #expect(rig.toRemote() == [self.state("1", 32_769)])
        rig.fromRemote(self.ack(.pubAck, 32_769, .notAuthorized))
        #expect(rig.toRemote() == [self.message("site/a", 1)])
        #expect(rig.toLocal() == [.pingReq])
        rig.stop()
        rig.advance(.seconds(1))
        #expect(rig.toRemote() == [self.state("0", 0), .disconnect(Disconnect())])
        #expect(rig.ending == .stopped)
        #expect(rig.rejected == 0)
    }

    @Test("a bridge's health message bypasses a full in-flight window, and is repeated until it is acknowledged")
    func theHealthMessageBypassesAFullWindowAndIsRepeatedUntilAcknowledged() throws {
        let rig = try SpliceRig {
            $0.healthTopic = "state"
            $1.remote.properties.receiveMaximum = 1
            $1.remote.properties.maximumPacketSize = 100
        }
        rig.fromLocal(self.message("out/a", 1))
        rig.setHealth(String(repeating: "x", count: 100), "short")
        #expect(rig.toRemote() == [self.message("site/a", 1), self.state("short", 0)])
        rig.reconnect()
        rig.setHealth("short")
        #expect(rig.toRemote() == [self.state("short", 32_768)])
        rig.fromRemote(self.ack(.pubAck, 32_768))
        rig.setHealth("short")
        #expect(rig.toRemote() == [])
        // After a reconnection the health message is sent again, because the will may have replaced it.
        rig.reconnect()
        rig.setHealth("short")
        #expect(rig.toRemote() == [self.state("short", 32_768)])
    }

    @Test(
        "a bridge that moves to another node sends a health warning and DISCONNECT, even with a full in-flight window",
        arguments: [false, true]
    )
    func aHandoffReplacesTheHealthWillWithAWarning(isWindowFull: Bool) throws {
        let rig = try SpliceRig {
            $0.healthTopic = "state"
            $1.hasHealthWill = true
            $1.remote.properties.receiveMaximum = 1
        }
        if isWindowFull { rig.fromLocal(self.message("out/a", 1)) }
        _ = rig.toRemote()
        rig.stop(handoffTime: "now")
        rig.advance(.seconds(1))
        let warning = String(decoding: OfflineHealth.handoff(time: "now"), as: UTF8.self)
        #expect(rig.toRemote() == [self.state(warning, isWindowFull ? 0 : 32_768), .disconnect(Disconnect())])
    }

    @Test("a bridge that moves to another node closes without DISCONNECT if its health warning is too large to send")
    func aHandoffKeepsTheHealthWillIfTheWarningIsTooLarge() throws {
        let rig = try SpliceRig {
            $0.healthTopic = "state"
            $1.hasHealthWill = true
            $1.remote.properties.maximumPacketSize = 100
        }
        rig.stop(handoffTime: "now")
        #expect(rig.toRemote() == [])
        #expect(rig.ending == .stopped)
    }

    @Test("a stopping bridge completes its open message exchanges and starts no new ones")
    func stoppingFinishesHandshakesAndStartsNoOthers() throws {
        let rig = try SpliceRig { settings, _ in settings.stateTopic = "state" }
        rig.fromRemote(self.ack(.pubAck, 32_768), self.message("commands/a", 8))
        rig.fromLocal(self.message("out/a", 1))
        rig.stop()
        rig.fromLocal(self.message("out/a", 2))
        rig.fromRemote(self.message("commands/a", 9), self.ack(.pubAck, 1))
        rig.fromLocal(self.ack(.pubAck, 8))
        #expect(rig.toLocal() == [self.message("in/a", 8), self.ack(.pubAck, 1)])
        #expect(rig.toRemote() == [self.message("site/a", 1), self.ack(.pubAck, 8), self.state("0", 32_770)])
        rig.fromRemote(self.ack(.pubAck, 32_770))
        #expect(rig.toRemote() == [.disconnect(Disconnect())])
        #expect(rig.ending == .stopped)
    }

    @Test("a bridge's forwarding logic reports a local SUBACK, or a DISCONNECT from either broker, to its caller")
    func passesLocalResponsesAndDisconnectionsToTheShell() throws {
        let rig = try SpliceRig()
        let response = Packet.subAck(SubAck(packetID: 1, reasons: [.success]))
        rig.fromLocal(response, .disconnect(Disconnect(reason: .sessionTakenOver)))
        #expect(rig.notices == [.localPacket(response)])
        #expect(rig.ending == .localDisconnected(.sessionTakenOver))
        rig.reconnect()
        var moved = Disconnect(reason: .serverMoved)
        moved.properties.serverReference = "other"
        rig.fromRemote(.disconnect(moved))
        #expect(rig.ending == .remoteDisconnected(moved))
    }

    @Test(
        "a bridge publishes nothing until its PUBRELs for stale identifiers are answered, and times out otherwise",
        arguments: [true, false]
    )
    func sendsNoMessageUntilTheSweepHasFinished(finishes: Bool) throws {
        let rig = try SpliceRig(starts: false) { $1.sweep = ReleaseSweep(from: 1, keeping: [2], packetIDMax: 3) }
        rig.fromLocal(self.message("out/a", 2, .exactlyOnce))
        rig.advance(.seconds(50))
        rig.fromRemote(self.ack(.pubComp, 1), self.message("commands/a", 1))
        #expect(rig.splice.lastHeard == rig.now)
        rig.advance(.seconds(59))
        #expect(rig.toRemote() == [self.ack(.pubRel, 1), self.ack(.pubRel, 3)])
        #expect(rig.toLocal() == [self.message("in/a", 1)])
        #expect(rig.splice.localWindow == 0)
        if finishes {
            rig.fromRemote(self.ack(.pubComp, 3, .packetIdentifierNotFound))
            #expect(rig.toRemote() == [self.message("site/a", 2, .exactlyOnce)])
            #expect(rig.splice.localWindow > 0)
        }
        rig.advance(.seconds(1))
        #expect(rig.ending == (finishes ? nil : .acknowledgementTimeout))
    }
}
