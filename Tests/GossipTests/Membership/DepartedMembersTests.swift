import NIOCore
import Testing

@testable import Gossip

@Suite("Rejoin probes for departed members")
struct DepartedMembersTests {
    private static let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)
    private static let interval = GossipProfile.lan.rejoinProbeInterval

    private static func address(_ number: Int) -> NodeAddress {
        NodeAddress(bytes: [10, 0, UInt8(number >> 8), UInt8(number & 0xff)], port: 7_946)!
    }

    private static func departedMembers(_ count: Int, seed: UInt64 = 1) -> DepartedMembers {
        var departedMembers = DepartedMembers(interval: self.interval, randomSeed: seed)
        for number in 0..<count { departedMembers.add("n\(number)", at: self.address(number), now: self.start) }
        return departedMembers
    }

    /// The times at which each of `count` departed members is probed by `probers` nodes, up to `end`.
    private static func rejoinProbes(of count: Int, by probers: Int, until end: TimeAmount) -> [String: [TimeAmount]] {
        var times: [String: [TimeAmount]] = [:]
        for prober in 0..<probers {
            var departedMembers = self.departedMembers(count, seed: UInt64(prober))
            while departedMembers.nextRound <= self.start + end {
                let now = departedMembers.nextRound
                for departed in departedMembers.takeRound(probers: probers, now: now).targets {
                    times[departed.name, default: []].append(now - self.start)
                }
            }
        }
        return times.mapValues { $0.sorted() }
    }

    @Test(
        "a cluster of any size sends about twenty rejoin probes a second to a member that recently died or left",
        arguments: [2, 3, 50]
    )
    func often(probers: Int) throws {
        let end = TimeAmount.minutes(2)
        let times = try #require(Self.rejoinProbes(of: 1, by: probers, until: end)["n0"])
        #expect((2_000...3_000).contains(times.count))
        let pauses = zip(times, times.dropFirst()).map { $1 - $0 }
        #expect(try #require(pauses.max()) < GossipProfile.lan.rejoinProbeWait.scaled(2))
        let few = pauses.count { $0 > GossipProfile.lan.rejoinProbeWait }
        #expect(few <= 2, "a node that starts waits for a call in vain")
    }

    @Test("rejoin probes to a former member slow to two a second after ten minutes, and end after an hour")
    func end() throws {
        let times = try #require(Self.rejoinProbes(of: 1, by: 2, until: .hours(3))["n0"])
        #expect(try #require(times.last) < .hours(1))
        let late = times.count { $0 > DepartedMembers.frequentProbePeriod }
        #expect((5_000...7_000).contains(late), "twice a second")
        let departedMembers = Self.departedMembers(0)
        #expect(departedMembers.nextRound == .distantFuture)
    }

    @Test("each round of rejoin probes goes to at most four former members, including the latest to die or leave")
    func many() {
        var departedMembers = Self.departedMembers(1_000)
        #expect(departedMembers.all.count == DepartedMembers.countMax && departedMembers.all.last?.name == "n999")
        var targets: Set<String> = []
        for _ in 0..<300 {
            let round = departedMembers.takeRound(probers: 1, now: departedMembers.nextRound)
            #expect(round.targets.count <= 4 && round.targets.contains { $0.name == "n999" })
            targets.formUnion(round.targets.map(\.name))
        }
        #expect(targets.count == DepartedMembers.countMax)
    }

    @Test("every tenth round of rejoin probes uses TCP")
    func streams() {
        var departedMembers = Self.departedMembers(1)
        let rounds = (1...100).map { _ in
            departedMembers.takeRound(probers: 1, now: departedMembers.nextRound).isOverStream
        }
        #expect(rounds.count { $0 } == 10)
    }

    @Test("rejoin probes to a former member stop once it returns or another member takes its address")
    func back() {
        var departedMembers = Self.departedMembers(3)
        departedMembers.remove("n0", or: Self.address(2))
        #expect(departedMembers.all.map(\.name) == ["n1"])
        #expect(departedMembers["n1"]?.address == Self.address(1) && departedMembers["n0"] == nil)
    }
}
