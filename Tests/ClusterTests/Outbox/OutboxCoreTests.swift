import LocalBroker
import NIOCore
import Testing

@testable import DunlinClusterCore

@Suite("The outbox's decisions")
struct OutboxCoreTests {
    private let member = NodeID(name: "b 2", epoch: 7)

    @Test("an outbox segment is finished without being redirected once its peer has confirmed all of its messages")
    func confirmation() {
        var progress = SegmentProgress(for: self.member, .sent(through: 5), missed: [])
        progress.onConfirmed(through: 4)
        #expect(!progress.isFinished && !progress.isDue(isMemberLinked: true, gaps: []))
        progress.onConfirmed(through: 5)
        #expect(progress.isFinished)
    }

    @Test("an outbox segment is kept while any member is missing, and is redirected again whenever a member returns")
    func gaps() {
        var progress = SegmentProgress(for: self.member, .abandoned)
        for gaps: Set<SegmentProgress.Gap> in [[.member("c")], [.recoveredMember("c")], []] {
            #expect(progress.isDue(isMemberLinked: false, gaps: gaps))
            let attempts = [progress.beginRedirection(gaps: gaps), progress.beginRedirection(gaps: gaps)]
            #expect(attempts == [true, false] && !progress.isFinished)
            progress.onRedirected(withShares: false)
            #expect(!progress.isDue(isMemberLinked: false, gaps: gaps.union([.member("d")])))
            #expect(progress.isFinished == gaps.isEmpty)
        }
    }

    @Test(
        "share group messages that could not be reassigned stay in the outbox, and are retried after a promotion ends"
    )
    func unassignedJobs() {
        var progress = SegmentProgress(label: "reassign 0 ")
        #expect(progress.hasOnlyUnassignedJobs && !SegmentProgress(label: "reassign 0 b").hasOnlyUnassignedJobs)
        progress.postpone(during: [])
        #expect(!progress.isFinished && progress.isDue(isMemberLinked: false, gaps: []))
        progress.postpone(during: [.promotion(self.member), .member("c")])
        #expect(!progress.isDue(isMemberLinked: false, gaps: [.promotion(self.member), .member("c")]))
        #expect(progress.isDue(isMemberLinked: false, gaps: [.member("c")]))
    }

    @Test("an outbox segment's stored label records whether it must still be sent, redirected or reassigned")
    func labels() {
        var progress = SegmentProgress(for: self.member, .sent(through: 5), missed: [])
        #expect(progress.label == "send 7 b 2")
        progress = SegmentProgress(label: progress.label)
        #expect(progress.direct == .queued(isLate: true))
        progress.abandon()
        #expect(progress.label == "reassign 0 b 2" && SegmentProgress(label: progress.label) == progress)
        #expect(!SegmentProgress(label: "redirect 0 ").reassignsShares)
        #expect(SegmentProgress(label: "?").member.epoch == Redirection.everySession)
    }

    @Test("after a member leaves, the outbox keeps waiting for it only if it had persistent subscriptions")
    func roster() {
        var table = MemberTable()
        table.onStoresSessions(self.member)
        table.onLeft(self.member, now: .uptimeNanoseconds(1))
        table.learn(RosterEntry(NodeID(name: self.member.name, epoch: 6), .released))
        #expect(table.rosterText == "1 7 b 2")
        table.onIdle(self.member.name)
        table.onLeft(self.member, now: .uptimeNanoseconds(1))
        table.learn(RosterEntry(self.member, .active))
        #expect(table.rosterText == "2 7 b 2")
        table.learn(RosterEntry(NodeID(name: self.member.name, epoch: 8), .active))
        #expect(RosterEntry.parse("9 1 x\n1 8 b 2\n1") == table.sortedRoster)
    }

    @Test("the outbox's member roster stays bounded as hosts are replaced, and keeps members that may have sessions")
    func bound() {
        var table = MemberTable()
        table.onStoresSessions(self.member)
        for epoch: UInt64 in 10..<280 { table.learn(RosterEntry(NodeID(name: "\(epoch)", epoch: epoch), .released)) }
        #expect(table.roster.count == 257)
        #expect(table.roster[self.member.name]?.state == .active && table.roster["10"] == nil)
    }
}
