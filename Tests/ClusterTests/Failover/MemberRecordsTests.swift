import DunlinClusterCore
import DunlinClusterTypes
import NIOCore
import Testing

@Suite("Member records")
struct MemberRecordsTests {
    private let old = DataDirectoryID(value: 1)

    private func process(_ epoch: UInt64) -> NodeID { NodeID(name: "b", epoch: epoch) }

    @Test(
        "if a member restarts with another data directory, its earlier failover record does not apply to the new run",
        arguments: [50, 200] as [UInt64]
    )
    func order(epoch: UInt64) {
        var core = FailoverCore()
        let previous = LinkHello.FailoverRecord(epoch: 100, batch: 900)
        core.note(previous, of: "b")
        core.processOrders["b", default: ProcessOrder()].onProcess(epoch, after: [100], hasOtherDirectory: true)
        #expect(core.isRecovered(self.process(100)) && !core.isRecovered(self.process(epoch)))
        #expect(core.failoverRecord(of: "b", before: 300) == nil)
        core.note(LinkHello.FailoverRecord(epoch: epoch, batch: 1), of: "b")
        core.note(previous, of: "b")
        #expect(core.failoverRecord(of: "b", before: 300)?.epoch == epoch)
        #expect(core.isRecovered(self.process(100), through: 900))
    }

    @Test(
        "a member's previous data directory is barred from reuse once its sessions have been recovered",
        arguments: [nil, false, true],
        [false, true]
    )
    func replacement(mayBeStale: Bool?, isEstablished: Bool) {
        var core = FailoverCore()
        if let mayBeStale { core.note(LinkHello.FailoverRecord(epoch: 100, batch: 1, mayBeStale: mayBeStale), of: "b") }
        var table = MemberTable()
        table.onReport(from: self.process(100), isDurable: true, directory: self.old, ownEpoch: 1)
        table.onReport(from: self.process(200), isDurable: true, directory: DataDirectoryID(value: 2), ownEpoch: 1)
        table.retireRecovered(by: core.failoverRecords) { _ in isEstablished }
        let isSafe = mayBeStale == false || mayBeStale == true && isEstablished
        #expect(table.isRetired(self.old, usedBy: self.process(300)) == isSafe)
    }

    @Test("once a node learns that a member was forgotten, that member cannot restart with the same data directory")
    func forgetting() {
        var table = MemberTable()
        table.onReport(from: self.process(100), isDurable: true, directory: self.old, ownEpoch: 1)
        var peer = table
        table.onForgotten("b")
        peer.learn(table.retired) { _ in false }
        #expect(peer.durable.isEmpty)
        #expect(peer.isRetired(self.old, usedBy: self.process(200)))
        #expect(!peer.isRetired(self.old, usedBy: self.process(100)))
        #expect(!peer.isRetired(DataDirectoryID(value: 2, origin: 1), usedBy: self.process(200)))
    }

    @Test("a graceful departure is noted in every stored and transmitted form, and a restart restores the stored ones")
    func forms() {
        var core = FailoverCore()
        let now = NIODeadline.uptimeNanoseconds(1)
        core.members.register.onPresent(self.process(100), address: "b:1")
        core.members.onReport(from: self.process(100), isDurable: true, directory: self.old, ownEpoch: 1)
        core.members.onStoresSessions(self.process(100))
        core.members.onIdle("b")
        core.members.onLeft(self.process(100), now: now)
        #expect(core.members.recentAbsences(at: now) == [AbsentMember(name: "b", ageSeconds: 0, hasLeft: true)])
        #expect(core.members.rosterText == "2 100 b")
        let records = MemberRecords(core)
        #expect(records.members["b"]?.hasLeft == true && records.register?.entries["b"]?.hasLeft == true)

        var restarted = FailoverCore()
        restarted.members.restore(records, ownName: "a")
        #expect(MemberRecords(restarted) == records)
        let isExpected: [Bool] = [false, true].map { isPeer in restarted.members.expectsReturn { _ in isPeer } }
        #expect(isExpected == [true, false])
    }

    @Test(
        "a malformed gossip tag is not parsed as a data directory ID",
        arguments: ["", ".", "a.b.c", "a.!", "zzzzzzzzzzzzzzz"]
    )
    func malformed(text: String) {
        #expect(DataDirectoryID(text) == nil)
    }

    @Test("messages discarded for an absent peer count as lost unless the outbox or a promoted replica has them")
    func disposal() {
        var state = AbsentPeerState()
        #expect(state.disposal(isReplaced: false, isInOutbox: true) == .storedElsewhere)
        state.onInherited()
        #expect(state.disposal(isReplaced: true, isInOutbox: false) == .storedElsewhere)
        #expect(state.disposal(isReplaced: false, isInOutbox: false) == .lost)
        state.onReclaimed()
        #expect(state.disposal(isReplaced: true, isInOutbox: false) == .lost)
        state.onAdopted()
        #expect(state.disposal(isReplaced: true, isInOutbox: false) == .delivered)
    }
}
