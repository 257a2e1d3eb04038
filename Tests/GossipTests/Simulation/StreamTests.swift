import NIOCore
import Testing

@testable import Gossip

/// Checks that simulated TCP behaves like real sockets. Every packet takes 10 ms. The two nodes do not know each other,
/// and each test begins with the initiator opening a stream to the acceptor.
@Suite("Simulated streams", .ownThread)
struct StreamTests {
    private let simulation = Simulation(seed: 1)
    private let acceptor: Simulation.Node
    private let initiator: Simulation.Node

    init() {
        self.init(acceptorProfile: .lan)
    }

    private init(acceptorProfile: GossipProfile) {
        self.simulation.faultProfile.delayMilliseconds = 10...10
        self.acceptor = self.simulation.add("n1", at: 1, profile: acceptorProfile)
        self.initiator = self.simulation.add("n2", at: 2)
        self.simulation.drive(self.initiator) { [acceptor] core, now in
            core.now = now
            let request = GossipMessage.pushPull(PushPull(isJoin: false)).encoded()
            core.open(.antiEntropy, to: acceptor.address, request)
            return core.finish()
        }
    }

    /// Runs until this many milliseconds after the start.
    private func run(to milliseconds: Int64) {
        let end = NIODeadline.uptimeNanoseconds(1_000_000_000) + .milliseconds(milliseconds)
        self.simulation.run(atMost: end - self.simulation.now)
    }

    private func partition(_ isBlocked: Bool = true) {
        self.simulation.blocksTraffic = { one, other in isBlocked && one != other }
    }

    private var taken: Int { self.acceptor.core.statistics.exchanges }
    private var responded: Int { self.initiator.core.statistics.exchanges }
    private var failed: Int { self.initiator.core.statistics.exchangesFailed }

    @Test("a simulated stream takes two packet delays to open, then one each for the request and the response")
    func undisturbed() {
        self.run(to: 29)
        #expect(self.taken == 0)
        self.run(to: 30)
        #expect(self.taken == 1 && self.responded == 0)
        self.run(to: 40)
        #expect(self.responded == 1 && self.failed == 0)
    }

    @Test(
        "a simulated stream repeats a lost connection attempt with backoff, until the initiator gives up",
        arguments: [2_000, 4_000]
    )
    func lostOpening(healed: Int64) {
        self.partition()
        self.run(to: healed)
        self.partition(false)
        self.run(to: 4_999)
        let isInTime = healed < 3_000
        #expect(self.responded == (isInTime ? 1 : 0) && self.failed == 0)
        self.run(to: 5_000)
        #expect(self.failed == (isInTime ? 0 : 1))
        self.run(to: 7_200)
        #expect(self.taken == (isInTime ? 1 : 0), "nothing of it comes after that")
    }

    @Test("a simulated stream retransmits a lost request until the acceptor gives up", arguments: [2_000, 4_000])
    func lostMessage(healed: Int64) {
        self.run(to: 15)
        self.partition()
        self.run(to: healed)
        self.partition(false)
        self.run(to: 4_999)
        let isInTime = healed < 3_020
        #expect(self.responded == (isInTime ? 1 : 0) && self.failed == 0)
        self.run(to: 5_000)
        #expect(self.failed == (isInTime ? 0 : 1))
        self.run(to: 7_000)
        #expect(self.taken == (isInTime ? 1 : 0), "nothing of it comes after that")
    }

    @Test(
        "a simulated stream retransmits a lost response, and the initiator accepts it unless it has already timed out",
        arguments: [2_000, 4_000]
    )
    func lostResponse(healed: Int64) {
        self.run(to: 25)
        self.partition()
        self.run(to: healed)
        #expect(self.taken == 1)
        self.partition(false)
        self.run(to: 7_000)
        #expect(self.responded == (healed < 3_030 ? 1 : 0) && self.failed == 1 - self.responded)
    }

    @Test("a simulated stream is closed for both sides when the shorter of their timeouts expires")
    func impatient() {
        let test = StreamTests(acceptorProfile: .local)
        test.run(to: 15)
        let address = test.initiator.address
        test.simulation.blocksTraffic = { one, _ in one == address }
        test.run(to: 1_039)
        #expect(test.failed == 0)
        test.run(to: 1_040)
        #expect(test.failed == 1)
        test.partition(false)
        test.run(to: 4_000)
        #expect(test.taken == 0)
    }

    @Test("a simulated stream fails if its acceptor restarts before the request arrives")
    func reborn() {
        self.run(to: 15)
        self.partition()
        self.simulation.crash(self.acceptor, hostStays: true)
        let second = self.simulation.add("n1", at: 1, epoch: 2)
        self.run(to: 100)
        self.partition(false)
        self.run(to: 239)
        #expect(self.failed == 0)
        self.run(to: 240)
        #expect(self.failed == 1 && self.taken == 0 && second.core.statistics.exchanges == 0)
    }

    @Test("a simulated stream does not retransmit a lost request after the initiator's host has crashed")
    func vanished() {
        self.run(to: 15)
        self.partition()
        self.run(to: 100)
        self.simulation.crash(self.initiator)
        self.partition(false)
        self.run(to: 6_000)
        #expect(self.taken == 0)
    }

    @Test("if the initiator of a simulated stream stalls, its request is sent only after the stall ends")
    func heldUp() {
        self.run(to: 5)
        self.simulation.pause(self.initiator, for: .milliseconds(1_000))
        self.run(to: 1_014)
        #expect(self.taken == 0)
        self.run(to: 1_015)
        #expect(self.taken == 1)
    }
}
