import NIOCore
import Testing

@testable import Gossip

@Suite("Rejoin probes for departed members")
struct AbsenteesTests {
    private static let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)
    private static let interval = GossipProfile.lan.callInterval

    private static func address(_ number: Int) -> NodeAddress {
        NodeAddress(bytes: [10, 0, UInt8(number >> 8), UInt8(number & 0xff)], port: 7_946)!
    }

    private static func absentees(_ count: Int, seed: UInt64 = 1) -> Absentees {
        var absentees = Absentees(interval: self.interval, randomSeed: seed)
        for number in 0..<count { absentees.add("n\(number)", at: self.address(number), now: self.start) }
        return absentees
    }

    /// The times at which each of `count` departed members is probed by `callers` nodes, up to `end`.
    private static func calls(of count: Int, by callers: Int, until end: TimeAmount) -> [String: [TimeAmount]] {
        var times: [String: [TimeAmount]] = [:]
        for caller in 0..<callers {
            var absentees = self.absentees(count, seed: UInt64(caller))
            while absentees.nextRound <= self.start + end {
                let now = absentees.nextRound
                for absentee in absentees.takeRound(callers: callers, now: now).called {
                    times[absentee.name, default: []].append(now - self.start)
                }
            }
        }
        return times.mapValues { $0.sorted() }
    }

    @Test(
        "a recently departed member is probed about twenty times a second, whatever the cluster's size",
        arguments: [2, 3, 50]
    )
    func often(callers: Int) throws {
        let end = TimeAmount.minutes(2)
        let times = try #require(Self.calls(of: 1, by: callers, until: end)["n0"])
        #expect((2_000...3_000).contains(times.count))
        let pauses = zip(times, times.dropFirst()).map { $1 - $0 }
        #expect(try #require(pauses.max()) < GossipProfile.lan.callsAwaited.scaled(2))
        let few = pauses.count { $0 > GossipProfile.lan.callsAwaited }
        #expect(few <= 2, "a node that starts waits for a call in vain")
    }

    @Test("rejoin probes become rare after ten minutes, and end after an hour")
    func end() throws {
        let times = try #require(Self.calls(of: 1, by: 2, until: .hours(3))["n0"])
        #expect(try #require(times.last) < .hours(1))
        let late = times.count { $0 > Absentees.calledOftenFor }
        #expect((5_000...7_000).contains(late), "twice a second")
        let absentees = Self.absentees(0)
        #expect(absentees.nextRound == .distantFuture)
    }

    @Test("each round probes a few of many departed members, always including the latest")
    func many() {
        var absentees = Self.absentees(1_000)
        #expect(absentees.all.count == Absentees.countMax && absentees.all.last?.name == "n999")
        var called: Set<String> = []
        for _ in 0..<300 {
            let round = absentees.takeRound(callers: 1, now: absentees.nextRound)
            #expect(round.called.count <= 4 && round.called.contains { $0.name == "n999" })
            called.formUnion(round.called.map(\.name))
        }
        #expect(called.count == Absentees.countMax)
    }

    @Test("every tenth round uses TCP")
    func streams() {
        var absentees = Self.absentees(1)
        let rounds = (1...100).map { _ in absentees.takeRound(callers: 1, now: absentees.nextRound).isOverStream }
        #expect(rounds.count { $0 } == 10)
    }

    @Test("a member is no longer probed once it returns or another member has its address")
    func back() {
        var absentees = Self.absentees(3)
        absentees.remove("n0", or: Self.address(2))
        #expect(absentees.all.map(\.name) == ["n1"])
        #expect(absentees["n1"]?.address == Self.address(1) && absentees["n0"] == nil)
    }
}
