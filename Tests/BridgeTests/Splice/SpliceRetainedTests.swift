import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

@Suite struct SpliceRetainedTests: SpliceSuite {
    private func subscription(_ rig: SpliceRig) -> Subscribe? {
        for case .subscribe(let request) in rig.toRemote() { return request }
        return nil
    }

    /// Whether the splice marks a retained message as one that the remote broker had stored.
    private func isStored(_ topic: String, _ rig: SpliceRig) -> Bool {
        rig.fromRemote(self.message(topic, 0, .atMostOnce, retain: true))
        return self.publishes(rig.toLocal()).last?.properties.topicAlias != nil
    }

    @Test(
        "a bridge that resumes its remote session requests retained messages only after the queued messages arrive",
        arguments: [ProtocolVersion.v5, .v311]
    )
    func aResumedSessionSubscribesAfterItsBacklog(version: ProtocolVersion) throws {
        let rig = try SpliceRig(version, fetchesRetained: true)
        for id: UInt16 in 1...40 {
            rig.fromRemote(self.message("commands/a", id, retain: true))
            rig.advance(.milliseconds(500))
        }
        #expect(self.subscription(rig) == nil)
        #expect(self.publishes(rig.toLocal()).allSatisfy { $0.properties.topicAlias == nil })
        rig.advance(.milliseconds(500))
        let request = try #require(self.subscription(rig))
        #expect(request.subscriptions.map(\.retainHandling) == [.send])
        #expect(!self.isStored("commands/a", rig))
        rig.fromRemote(.subAck(SubAck(packetID: request.packetID, reasons: [.grantedQoS2])))
        #expect(["commands/a", "commands/b", "commands/a"].map { self.isStored($0, rig) } == [true, true, false])
        rig.advance(.seconds(3))
        #expect(!self.isStored("commands/c", rig))
        #expect(rig.retainedNotices == [.retainedRequested, .retainedReceived])
    }

    @Test("live traffic postpones a bridge's request for retained messages only briefly")
    func liveTrafficPostponesTheSubscriptionOnlyBriefly() throws {
        let rig = try SpliceRig(fetchesRetained: true)
        for id: UInt16 in 1...50 {
            rig.fromRemote(self.message("commands/a", id))
            rig.advance(.milliseconds(100))
        }
        #expect(self.subscription(rig) != nil)
    }

    @Test("after subscribing, a bridge expects one copy of a retained message for each granted filter that matches it")
    func eachGrantedFilterBringsOneCopy() throws {
        let rig = try SpliceRig(starts: false, fetchesRetained: true) {
            $0.incoming = ["a/#", "a/b", "refused/#"]
            $1.remote.sessionPresent = false
        }
        rig.fromLocal(.pingResp)
        let request = try #require(self.subscription(rig))
        rig.fromRemote(
            .subAck(SubAck(packetID: request.packetID, reasons: [.grantedQoS1, .grantedQoS1, .notAuthorized]))
        )
        #expect(["a/b", "a/b", "a/b", "refused/a"].map { self.isStored($0, rig) } == [true, true, false, false])
    }

    @Test("a newly started bridge renews its subscriptions at once and requests retained messages later")
    func aNewRunnerRenewsItsSubscriptionsAtOnceWithoutRetainedMessages() throws {
        let rig = try SpliceRig(starts: false, fetchesRetained: true) { $1.subscribes = true }
        rig.fromLocal(.pingResp)
        let request = try #require(self.subscription(rig))
        #expect(request.subscriptions.map(\.retainHandling) == [.doNotSend])
        rig.fromRemote(.subAck(SubAck(packetID: request.packetID, reasons: [.grantedQoS2])))
        #expect(!self.isStored("commands/a", rig))
        rig.advance(.seconds(1))
        #expect(self.subscription(rig)?.subscriptions.map(\.retainHandling) == [.send])
    }

    @Test("a PINGRESP confirms delivery of only those retained QoS 0 messages that a bridge sent before the PINGREQ")
    func aPingConfirmsOnlyTheRetainedMessagesBeforeIt() throws {
        let rig = try SpliceRig()
        rig.retainedNotices = []
        let value = self.message("out/a", 0, .atMostOnce, retain: true)
        rig.fromLocal(value, self.message("out/a", 0, .atMostOnce), value)
        rig.advance(.seconds(1))
        #expect(rig.toRemote().last == .pingReq)
        rig.fromLocal(value)
        rig.fromRemote(.pingResp)
        rig.advance(.seconds(1))
        rig.fromRemote(.pingResp)
        #expect(rig.retainedNotices == [.retainedConfirmed(2), .retainedConfirmed(1)])
    }
}
