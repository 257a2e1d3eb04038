import DunlinBridgeCore
import NIOCore
import Protocol
import TestSupport
import Testing

/// Tests that a bridge gives up on a refused message only if the remote broker accepts other messages.
@Suite struct SpliceRefusalTests: SpliceSuite {
    static let codes: [ReasonCode] = [.notAuthorized, .unspecifiedError, .quotaExceeded]

    @Test(
        "if the remote broker refuses all messages for a while, a bridge later delivers them all in order",
        arguments: codes + [.messageRateTooHigh],
        [1, TestEnvironment.scaled(50, full: 1_500)]
    )
    func aRemoteThatRefusesEverythingCostsNoMessageAndNoOrder(code: ReasonCode, count: Int) throws {
        let model = try QueueModel()
        model.publish(count)
        model.remote = { _ in .refuse(code) }
        model.run(seconds: 300)
        #expect(model.rig.notices.contains { if case .stalled(let text) = $0 { text != nil } else { false } })
        #expect(model.transmissions <= min(count, 1_024) + 40)
        model.remote = { _ in .accept }
        model.run(seconds: 600)
        #expect(model.accepted == Array(1...UInt16(count)))
        #expect(model.rig.notices.last == .stalled(nil))
        #expect(model.rig.rejected == 0 && model.connections == 1)
    }

    @Test("messages that the remote broker's ACL refuses for a while are later delivered by the bridge in order")
    func liveMessagesDuringAWrongACLKeepTheirOrder() throws {
        let model = try QueueModel()
        for second in 0..<200 {
            model.remote = { _ in second < 100 ? .refuse(.notAuthorized) : .accept }
            model.publish(2)
            model.run(seconds: 1)
        }
        #expect(model.accepted == Array(1...400))
    }

    @Test(
        "messages that the remote broker refuses become dead letters and do not block the bridge's other messages",
        arguments: codes + [.packetTooLarge],
        [1, 20, TestEnvironment.scaled(100, full: 1_024)]
    )
    func refusedMessagesBlockNoOthers(code: ReasonCode, window: Int) throws {
        let model = try QueueModel(window: window)
        let refused = Set<UInt16>([1, 60]).union(100..<140)
        let count = 200 + 2 * window
        model.publish(count)
        model.remote = { refused.contains($0) ? .refuse(code) : .accept }
        model.run(seconds: 60)
        #expect(model.accepted == (1...UInt16(count)).filter { !refused.contains($0) })
        #expect(Set(model.rig.deadLetters) == refused && model.rig.rejected == refused.count)
        #expect(model.queue.isEmpty && model.connections == 1)
    }

    @Test("a bridge keeps a refused message queued until the remote broker accepts a later message")
    func aLoneRefusedMessageWaitsForAnotherWithoutDelayingIt() throws {
        let model = try QueueModel()
        model.remote = { $0 == 1 ? .refuse(.notAuthorized) : .accept }
        model.publish(1)
        model.run(seconds: 200)
        #expect(model.queue == [1])
        model.publish(1)
        model.run(seconds: 1)
        #expect(model.accepted == [2] && model.rig.deadLetters == [1])
    }

    @Test(
        "a bridge does not give up on messages that the remote broker refuses because of a rate limit",
        arguments: [1, 10, 200],
        [ReasonCode.quotaExceeded, .messageRateTooHigh]
    )
    func aRateLimitBlamesNoMessage(perSecond: Int, code: ReasonCode) throws {
        let model = try QueueModel(window: 100)
        var tokens = 0
        model.remote = { _ in
            guard tokens > 0 else { return .refuse(code) }
            tokens -= 1
            return .accept
        }
        model.publish(20 * perSecond)
        for _ in 0..<400 where !model.queue.isEmpty {
            tokens = perSecond
            model.run(seconds: 1)
        }
        #expect(model.queue.isEmpty && model.rig.rejected == 0)
    }

    @Test(
        "a bridge loses no messages if the remote broker temporarily closes the connection on every PUBLISH",
        arguments: [true, false]
    )
    func aRemoteThatClosesOnEverythingCostsNoMessage(refusesFirst: Bool) throws {
        let model = try QueueModel()
        model.publish(50)
        model.remote = { _ in refusesFirst ? .refuseAndClose : .close }
        model.run(seconds: 60)
        #expect(model.connections > 50 && model.queue.count == 50)
        model.remote = { _ in .accept }
        model.run(seconds: 20)
        #expect(model.accepted.sorted() == Array(1...50) && model.rig.rejected == 0)
    }

    @Test(
        "a bridge moves messages that make the remote broker disconnect to the dead-letter queue, and sends the rest",
        arguments: [1...1, 9...9, 20...20, 5...40] as [ClosedRange<UInt16>],
        [true, false]
    )
    func messagesThatCloseTheConnectionAreFound(poison: ClosedRange<UInt16>, refusesFirst: Bool) throws {
        let model = try QueueModel()
        model.publish(120)
        model.remote = { !poison.contains($0) ? .accept : refusesFirst ? .refuseAndClose : .close }
        model.run(seconds: 120)
        #expect(model.rig.deadLetters == Array(poison))
        #expect(model.accepted.sorted() == (1...120).filter { !poison.contains($0) })
        #expect(model.connections <= (refusesFirst ? 2 : 4) * poison.count + 16)
    }

    @Test(
        "a bridge gives up on an unacknowledged message only if the remote broker acknowledges other messages",
        arguments: [true, false]
    )
    func anIgnoredMessageIsBlamedOnlyIfOthersAreAcknowledged(acceptsOthers: Bool) throws {
        let model = try QueueModel()
        model.publish(10)
        model.remote = { $0 == 1 || !acceptsOthers ? .ignore : .accept }
        model.run(seconds: 300)
        #expect(model.rig.deadLetters == (acceptsOthers ? [1] : []))
    }

    @Test("a bridge gives up on a QoS 2 message that the remote broker refuses twice, and sends no PUBREL for it")
    func aRefusedExactlyOnceMessageEndsWithoutARelease() throws {
        let rig = try SpliceRig()
        rig.fromLocal(self.message("out/a", 1, .exactlyOnce), self.message("out/b", 2))
        rig.fromRemote(self.ack(.pubRec, 1, .notAuthorized), self.ack(.pubAck, 2))
        #expect(self.publishes(rig.toRemote()).map(\.packetID) == [1, 2, 1])
        rig.fromRemote(self.ack(.pubRec, 1, .notAuthorized))
        #expect(rig.toLocal() == [self.ack(.pubAck, 2), self.ack(.pubRec, 1, .unspecifiedError)])
        let reason = "the remote broker refused it: not authorized (0x87)"
        #expect(rig.notices == [.rejected(topic: "out/a", size: 14, reason: reason)])
    }
}
