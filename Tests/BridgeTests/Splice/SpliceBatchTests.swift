import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

struct SpliceBatchTests: SpliceSuite {
    private func rig(
        batchSeconds: Int = 10,
        _ adjust: (inout BridgeConfiguration) -> Void = { _ in }
    ) throws -> SpliceRig {
        try SpliceRig { configuration, setup in
            var alarms = BridgeRule("out/alarm", as: "site/alarm")
            alarms.isUrgent = true
            configuration.outgoing.append(alarms)
            configuration.batchTime = .seconds(batchSeconds)
            setup.roundTrip = .milliseconds(300)
            adjust(&configuration)
        }
    }

    private func sent(_ rig: SpliceRig) -> [UInt16] { self.publishes(rig.toRemote()).map(\.packetID) }

    @Test("by default, a lone message leaves at once, and later ones wait for its acknowledgement or one round trip")
    func aSteadyStreamSharesWrites() throws {
        let rig = try self.rig(batchSeconds: 0)
        for id: UInt16 in 1...3 { rig.fromLocal(self.message("out/a", id)) }
        #expect(self.sent(rig) == [1])
        rig.fromRemote(self.ack(.pubAck, 1))
        #expect(self.sent(rig) == [2, 3])
        rig.fromLocal(self.message("out/a", 4))
        rig.advance(.milliseconds(299))
        #expect(self.sent(rig).isEmpty)
        rig.advance(.milliseconds(1))
        #expect(self.sent(rig) == [4])
        rig.fromRemote(self.ack(.pubAck, 2), self.ack(.pubAck, 3), self.ack(.pubAck, 4))
        rig.fromLocal(self.message("out/a", 5))
        #expect(self.sent(rig) == [5])
    }

    @Test("by default, QoS 0 messages share one write for each round trip")
    func qos0SharesWrites() throws {
        let rig = try self.rig(batchSeconds: 0)
        var writes: [Int] = []
        for _ in 0..<7 {
            rig.fromLocal(self.message("out/a", 0, .atMostOnce))
            writes.append(self.sent(rig).count)
            rig.advance(.milliseconds(110))
        }
        #expect(writes == [1, 0, 0, 2, 0, 0, 3])
    }

    @Test("a batch keeps the order of all QoS levels, and its wait does not count towards ack-timeout")
    func aBatchWaits() throws {
        let rig = try self.rig { $0.acknowledgementTimeout = .seconds(2) }
        rig.fromLocal(self.message("out/a", 1))
        rig.advance(.seconds(9))
        rig.fromLocal(self.message("out/a", 0, .atMostOnce), self.message("out/a", 2, .exactlyOnce))
        #expect(self.sent(rig).isEmpty && rig.toLocal().isEmpty)
        rig.advance(.seconds(2))
        #expect(self.sent(rig) == [1, 0, 2] && rig.ending == nil)
    }

    @Test(
        "a batch leaves early, in order",
        arguments: ["urgent", "expiry", "retransmission", "size", "window", "queue size", "health", "stop"]
    )
    func aBatchLeavesEarly(cause: String) throws {
        let rig = try self.rig {
            if cause == "window" { $0.maximumInflight = 2 }
            if cause == "queue size" { $0.queueBytes = 4096 }
        }
        var properties = Properties()
        properties.messageExpiryInterval = cause == "expiry" ? 10 : nil
        rig.fromLocal(self.message("out/a", 1))
        #expect(self.sent(rig).isEmpty)
        let size = ["size": 32_760, "queue size": 1015][cause] ?? 1
        let topic = cause == "urgent" ? "out/alarm" : "out/a"
        rig.fromLocal(self.message(topic, 2, size: size, dup: cause == "retransmission", properties: properties))
        if cause == "health" { rig.setHealth("{}") }
        if cause == "stop" { rig.stop() }
        #expect(self.sent(rig) == [1, 2])
    }

    @Test("the wait in a batch is taken off a message's expiry interval")
    func expiryIsReduced() throws {
        let rig = try self.rig()
        var properties = Properties()
        properties.messageExpiryInterval = 60
        rig.fromLocal(self.message("out/a", 1, properties: properties))
        rig.advance(.seconds(10))
        #expect(self.publishes(rig.toRemote()).map(\.properties.messageExpiryInterval) == [50])
    }

    @Test("a batch replaces a ping that is due, and a dead link is still noticed within the keep alive")
    func aBatchReplacesAPing() throws {
        let rig = try self.rig(batchSeconds: 600) {
            ($0.keepAlive, $0.acknowledgementTimeout) = (.seconds(60), .seconds(600))
        }
        rig.fromLocal(self.message("out/a", 1))
        rig.advance(.seconds(61))
        #expect(rig.toRemote().count == 1)
        rig.fromRemote(self.ack(.pubAck, 1))
        rig.fromLocal(self.message("out/a", 2))
        rig.advance(.seconds(60))
        #expect(rig.toRemote().count == 1 && rig.ending == nil)
        rig.advance(.seconds(60))
        #expect(rig.ending == .keepAliveTimeout)
    }

    @Test("a batch observes the limit on messages per second")
    func aBatchObservesTheRate() throws {
        let rig = try self.rig { $0.messageRate = 10 }
        for id: UInt16 in 1...30 { rig.fromLocal(self.message("out/a", id)) }
        rig.advance(.milliseconds(10_999))
        #expect((5...10).contains(self.sent(rig).count))
    }

    @Test("a compressed connection sends no message until a ping has been answered", arguments: [true, false])
    func compressionIsChecked(responds: Bool) throws {
        let rig = try SpliceRig(starts: false) { _, setup in setup.isCompressed = true }
        #expect(rig.toRemote() == [.pingReq] && rig.splice.localWindow == 0)
        if responds { rig.fromRemote(.pingResp) }
        rig.advance(.seconds(10))
        #expect(rig.splice.isCompressionConfirmed == responds && (rig.splice.localWindow > 0) == responds)
        #expect(rig.ending == (responds ? nil : .compressionTimeout))
    }
}
