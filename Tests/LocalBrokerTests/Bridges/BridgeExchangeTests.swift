import NIOCore
import Protocol
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("The QoS 2 state of a bridge session")
struct BridgeExchangeTests {
    private func append(_ count: Int, qos: QoS = .exactlyOnce, expiry: UInt64 = 0, to state: inout SessionState) {
        for _ in 0..<count {
            let number = state.queue.lastMessage + 1
            withMessage(qos: qos, expiry: expiry) {
                state.queue.append($0, SendOptions(qos: qos), storedAs: number)
            }
        }
    }

    private func exchanges(_ state: SessionState, window: Int) -> UnfinishedExchanges {
        UnfinishedExchanges(of: state, window: window, nowMilliseconds: 10_000)
    }

    @Test("a bridge assumes that only the queued QoS 2 messages within its send window may have been sent")
    func window() {
        var state = SessionState()
        self.append(2, to: &state)
        self.append(1, qos: .atLeastOnce, to: &state)
        self.append(1, expiry: 1, to: &state)
        self.append(3, to: &state)
        state.queue.sendNext { _, _ in true }
        _ = state.queue.onReceived(1, isError: false)
        #expect(!self.exchanges(state, window: 1).hasDropped)
        #expect(self.exchanges(state, window: 2).packetIDs == [1, 2, 5])
        #expect(self.exchanges(state, window: 2).hasDropped)
    }

    @Test("after a failover, a bridge assumes that restored QoS 2 messages may have been sent, but not newer messages")
    func failover() {
        var state = SessionState()
        self.append(2, to: &state)
        state.ledger = SessionLedger(restoring: state.queue)
        self.append(2, to: &state)
        #expect(self.exchanges(state, window: 20).packetIDs == [1, 2])
    }

    @Test("a bridge assumes that QoS 2 messages kept only in storage may have been sent, even if their packet IDs wrap")
    func tail() {
        var state = SessionState()
        state.queue.lastPacketID = 65_533
        self.append(1, to: &state)
        state.queue.tail.count = 4
        state.queue.lastPacketID = 20_001
        #expect(Set(self.exchanges(state, window: 20).packetIDs).isSuperset(of: [65_534, 65_535, 1, 20_000, 20_001]))
    }

    @Test(
        "after a failover, a bridge assumes that QoS 2 messages may have been sent even if none is loaded in memory",
        arguments: [false, true]
    )
    func unreadQueue(isPaged: Bool) {
        var state = SessionState()
        self.append(3, to: &state)
        if isPaged {
            let entries = state.queue.entries
            state = SessionState()
            for var entry in entries {
                let number = entry.message
                state.queue.appendToTail(&entry, storedAs: number, expiry: 0)
            }
        } else {
            state.queue.moveToTail(memory: 0)
        }
        state.queue.lastPacketID = 3 + 16_384
        #expect(state.queue.entries.isEmpty)
        #expect(self.exchanges(state, window: 20).packetIDs.starts(with: [1, 2, 3]))
    }

    @Test("a PUBACK is matched to the message in flight, not to a finished message with the same identifier")
    func reusedIdentifier() {
        var state = SessionState()
        self.append(2, qos: .atLeastOnce, to: &state)
        state.queue.lastPacketID = 1
        self.append(1, qos: .atLeastOnce, to: &state)
        state.queue.sendNext { _, _ in true }
        for _ in 0..<2 {
            state.queue.sendNext { _, _ in true }
            let isAccepted = state.queue.onAck(2)
            #expect(isAccepted)
        }
    }

    @Test(
        "a bridge's pending PUBRELs are restored from storage, except for invalid records and those without a session"
    )
    func storedReleases() {
        var stored = StoredReleases()
        for name in ["pubrel/1/5", "pubrel/1/0", "pubrel/2/5", "pubrel/3/5"] {
            let setting = Stored.Setting(name: name, value: "1")
            #expect(setting.isReplicated)
            stored.add(setting)
        }
        let bridge = stored.take(session: 1)
        #expect(bridge.all == [5])
        #expect(stored.unusedNames == ["pubrel/1/0", "pubrel/2/5", "pubrel/3/5"])
    }
}
