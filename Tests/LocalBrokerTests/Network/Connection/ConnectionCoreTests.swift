import NIOCore
import Protocol
import Testing

@testable import LocalBroker

@Suite("The order of packets")
struct ConnectionCoreTests {
    private static let serverOnly: Set<PacketType> = [.connAck, .subAck, .unsubAck, .pingResp]

    private func core(_ phase: ConnectionCore.Phase) -> ConnectionCore {
        var core = ConnectionCore()
        if phase != .awaitingConnect { core.onConnectAccepted() }
        if phase == .connected { core.onConnected(keepAliveSeconds: 10) }
        if phase == .closed { core.onClosed() }
        return core
    }

    @Test("packets that only a server may send are refused in every phase of a connection", arguments: serverOnly)
    func serverPackets(type: PacketType) {
        for phase in [ConnectionCore.Phase.awaitingConnect, .connecting, .connected, .closed] {
            #expect(self.core(phase).onPacket(type) == .refuse(.protocolError, requirement: "MQTT 2.1.2"))
        }
    }

    @Test(
        "only CONNECT is accepted first, later packets wait until login ends, and a second CONNECT is refused",
        arguments: PacketType.allCases.filter { !serverOnly.contains($0) }
    )
    func clientPackets(type: PacketType) {
        let first = self.core(.awaitingConnect).onPacket(type)
        #expect(first == (type == .connect ? .handle : .refuse(.protocolError, requirement: "MQTT-3.1.0-1")))
        #expect(self.core(.connecting).onPacket(type) == .hold)
        #expect(self.core(.closed).onPacket(type) == .hold)
        let connected: ConnectionCore.PacketDecision =
            switch type {
            case .connect: .refuse(.protocolError, requirement: "MQTT-3.1.0-2")
            case .auth: .refuse(.protocolError, requirement: "MQTT-4.12.0-7")
            default: .handle
            }
        #expect(self.core(.connected).onPacket(type) == connected)
    }

    @Test(
        "while an AUTH challenge is pending, only AUTH and DISCONNECT are accepted",
        arguments: PacketType.allCases
    )
    func authenticating(type: PacketType) {
        var core = self.core(.connecting)
        core.onChallenge()
        let isAllowed = type == .auth || type == .disconnect
        let requirement = Self.serverOnly.contains(type) ? "MQTT 2.1.2" : "MQTT-3.1.2-30"
        #expect(core.onPacket(type) == (isAllowed ? .handle : .refuse(.protocolError, requirement: requirement)))
        core.onAuthResponse()
        #expect(core.phase == .connecting)
    }

    @Test("a client that connected with an authentication method may re-authenticate")
    func again() {
        var core = self.core(.connecting)
        core.onConnected(keepAliveSeconds: 0, mayReauthenticate: true)
        #expect(core.onPacket(.auth) == .handle)
    }

    @Test("a client may be idle for 1.5 times its keep alive, or indefinitely if its keep alive is 0")
    func silence() {
        for (keepAlive, limit) in [(0, nil), (1, 1500), (10, 15_000), (65_535, 98_302_500)] as [(UInt16, Int64?)] {
            var core = ConnectionCore()
            core.onConnectAccepted()
            core.onConnected(keepAliveSeconds: keepAlive)
            #expect(core.idleLimit == limit.map { .milliseconds($0) })
        }
    }

    @Test("a client exceeds its keep alive only if two consecutive checks find it idle for too long")
    func doubt() {
        var core = self.core(.connected)
        let start = NIODeadline.uptimeNanoseconds(5)
        #expect(core.checkIdle(since: start, now: start + .milliseconds(14_999)) == .isAllowed)
        #expect(core.checkIdle(since: start, now: start + .seconds(15)) == .isDoubtful)
        // The client sent something between the checks, and nothing afterwards.
        let heard = start + .seconds(14)
        #expect(core.checkIdle(since: heard, now: start + .seconds(16)) == .isAllowed)
        #expect(core.checkIdle(since: heard, now: start + .seconds(29)) == .isDoubtful)
        #expect(core.checkIdle(since: heard, now: start + .seconds(30)) == .isTooLong)
        var patient = self.core(.connecting)
        patient.onConnected(keepAliveSeconds: 0)
        #expect(patient.checkIdle(since: start, now: .distantFuture) == .isAllowed)
    }
}

@Suite("How long a slow receiver causes backpressure")
struct CongestionTests {
    private let start = NIODeadline.uptimeNanoseconds(0)

    private func slows(
        _ congestion: inout Congestion,
        taken: UInt64,
        after milliseconds: Int64,
        lastTaken: Int64? = nil
    ) -> Bool {
        congestion.slowsPublishers(
            taken: taken,
            limit: 640,
            lastTaken: self.start + .milliseconds(lastTaken ?? milliseconds),
            now: self.start + .milliseconds(milliseconds)
        )
    }

    @Test("a congested subscriber does not slow publishers if it stopped reading before the congestion began")
    func silent() {
        var congestion = Congestion()
        #expect(self.slows(&congestion, taken: 0, after: 1000, lastTaken: 749) == false)
        #expect(self.slows(&congestion, taken: 9, after: 1001, lastTaken: 1001) == false)
        congestion.end()
        #expect(self.slows(&congestion, taken: 9, after: 2000, lastTaken: 1751) == true)
    }

    @Test("a subscriber that reads too little slows publishers for one grace period, and not again until it catches up")
    func grace() {
        var congestion = Congestion()
        #expect(self.slows(&congestion, taken: 0, after: 0) == true)
        #expect(self.slows(&congestion, taken: 9, after: 499) == true)
        #expect(self.slows(&congestion, taken: 9, after: 500) == false)
        #expect(self.slows(&congestion, taken: 1000, after: 100_000) == false)
        congestion.end()
        #expect(self.slows(&congestion, taken: 1000, after: 101_000) == true)
    }

    @Test("a congested subscriber keeps slowing publishers as long as it reads enough in every grace period")
    func progress() {
        var congestion = Congestion()
        for step in 0..<10 as Range<Int64> {
            #expect(self.slows(&congestion, taken: UInt64(step) * 10, after: step * 500) == true)
        }
        #expect(self.slows(&congestion, taken: 99, after: 5000) == false)
    }
}
