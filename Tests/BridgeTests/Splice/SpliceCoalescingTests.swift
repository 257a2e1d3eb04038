import DunlinBridgeCore
import NIOCore
import Protocol
import Testing

struct SpliceCoalescingTests: SpliceSuite {
    /// A splice that has sent two messages, `gap` apart.
    private func rig(gap: TimeAmount = .milliseconds(1), size: Int = 1, window: Int = 100) throws -> SpliceRig {
        let rig = try SpliceRig { configuration, _ in configuration.maximumInflight = window }
        rig.advance(.seconds(1))
        rig.fromLocal(self.message("out/a", 1))
        rig.advance(gap)
        rig.fromLocal(self.message("out/a", 2, size: size))
        #expect(rig.toRemote().count == 2)
        return rig
    }

    @Test("a bridge delays a steady stream of messages by at most five milliseconds to coalesce its writes")
    func aSteadyStreamWaitsFiveMillisecondsAtMost() throws {
        let rig = try self.rig()
        rig.advance(.milliseconds(4))
        #expect(!rig.splice.readsLocal)
        rig.advance(.milliseconds(1))
        #expect(rig.splice.readsLocal)
    }

    @Test("a bridge stops waiting to coalesce its writes once all messages in flight are acknowledged")
    func theLastAcknowledgementEndsTheWait() throws {
        let rig = try self.rig()
        rig.fromRemote(self.ack(.pubAck, 1))
        #expect(!rig.splice.readsLocal)
        rig.fromRemote(self.ack(.pubAck, 2))
        #expect(rig.splice.readsLocal)
    }

    @Test("a bridge stops waiting to coalesce its writes when a message arrives from the remote broker")
    func anIncomingMessageEndsTheWait() throws {
        let rig = try self.rig()
        rig.fromRemote(self.message("commands/a", 1))
        #expect(rig.splice.readsLocal)
    }

    @Test("a bridge does not wait to coalesce its writes if messages are infrequent, large or part of a backlog")
    func occasionalMessagesLargeReadsAndBacklogsDoNotWait() throws {
        #expect(try self.rig(gap: .milliseconds(10)).splice.readsLocal)
        #expect(try self.rig(size: 16 << 10).splice.readsLocal)
        #expect(try self.rig(window: 4).splice.readsLocal)
    }
}
