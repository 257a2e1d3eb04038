import NIOCore
import TestSupport
import Testing

@testable import Gossip

@Suite("Forged packets")
struct HostilePacketTests {
    private static let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)
    private static let outsider = NodeAddress(literal: "10.0.9.9", port: 4_000)!

    private static func core(
        hasKey: Bool = false,
        _ change: (inout GossipCore.Settings) -> Void = { _ in }
    ) -> GossipCore {
        var settings = GossipCore.Settings(
            name: "me",
            address: NodeAddress(literal: "10.0.0.1", port: 7_946)!,
            bootEpoch: 1,
            incarnation: 100,
            allowsPublicAddresses: hasKey,
            randomSeed: 1
        )
        change(&settings)
        var core = GossipCore(settings, now: Self.start)
        core.hasMergedPeerState = true
        return core
    }

    private static func alive(_ name: String, _ host: String, incarnation: UInt32 = 5, note: String = "") -> [UInt8] {
        GossipMessage.alive(
            Alive(
                incarnation: incarnation,
                node: name,
                address: NodeAddress(literal: host, port: 1)!.bytes,
                port: 7_946,
                meta: SerfTags.encode(["note": note]),
                versions: [1, 5, 2, 2, 5, 5]
            )
        ).encoded()
    }

    private static func ping(_ target: String = "me", sequence: UInt32 = 7) -> [UInt8] {
        GossipMessage.ping(Ping(sequence: sequence, target: target)).encoded()
    }

    /// The packets that are sent to any address other than `members`.
    private static func responses(_ directives: [Directive], without members: [NodeAddress] = []) -> [[UInt8]] {
        directives.compactMap {
            if case .send(let bytes, let target) = $0, !members.contains(target) { bytes } else { nil }
        }
    }

    // MARK: Amplification

    @Test("the response to a gossip ping is never larger than the ping")
    func smallerResponse() {
        for name in ["", "m", "me"] {
            for sequence in [0, 1, 200, 70_000, UInt32.max] {
                let core = Self.core { $0.name = name.isEmpty ? "me" : name }
                for packet in [Self.ping(name, sequence: sequence), [0x00, 0x80]] {
                    var copy = core
                    let responses = Self.responses(copy.onPacket(packet, from: Self.outsider, now: Self.start))
                    #expect(responses.allSatisfy { $0.count <= packet.count })
                    #expect(responses.count == (packet.count == 2 ? 0 : 1))
                    #expect(copy.statistics.unanswered == 1 - responses.count)
                }
            }
        }
    }

    @Test("only one of many requests in a gossip packet gets a response, even if the packet is compressed")
    func manyRequests() {
        let requests = [[UInt8]](repeating: Self.ping(), count: 127)
        for compresses in [false, true] {
            var core = Self.core()
            let packet = PacketCodec.encode(requests, withCRC: false, compresses: compresses)
            #expect(Self.responses(core.onPacket(packet, from: Self.outsider, now: Self.start)).count == 1)
            #expect(core.statistics.unanswered == 126)
        }
    }

    @Test("without a cluster key, a node relays an indirect ping only to a known member's address")
    func relays() {
        let member = NodeAddress(literal: "10.0.0.2", port: 7_946)!
        let rows: [(name: String, host: String, hasKey: Bool, isPinged: Bool)] = [
            ("peer", "10.0.0.2", false, true), ("peer", "10.0.0.3", false, false), ("other", "10.0.0.2", false, false),
            ("other", "10.0.0.3", false, false), ("other", "10.0.0.3", true, true),
        ]
        for row in rows {
            var core = Self.core(hasKey: row.hasKey)
            _ = core.onPacket(Self.alive("peer", "10.0.0.2"), from: member, now: Self.start)
            let target = NodeAddress(literal: row.host, port: 7_946)!
            let request = IndirectPing(
                sequence: 9,
                target: row.name,
                targetAddress: target.bytes,
                targetPort: target.port,
                wantsNack: true
            )
            let packet = PacketCodec.encode(
                [GossipMessage.indirectPing(request).encoded(), GossipMessage.indirectPing(request).encoded()],
                withCRC: false
            )
            let directives = core.onPacket(packet, from: Self.outsider, now: Self.start)
            let pings = directives.count { if case .send(_, target) = $0 { true } else { false } }
            #expect(pings == (row.isPinged ? 1 : 0), "\(row)")
            #expect(core.statistics.unanswered == (row.isPinged ? 1 : 2), "\(row)")
        }
    }

    @Test("a gossip packet from a non-member gets at most one response packet, which is never larger than the request")
    func anyPacket() {
        var generator = SeededGenerator(seed: 20_261_127)
        let captures = GoldenPacket.plain.filter { !$0.isStream }.map {
            $0.bytes[0] == MessageType.hasCRC.rawValue ? Array($0.bytes[5...]) : $0.bytes
        }
        var core = Self.core { $0.name = "p4" }
        var responded = 0
        for round in 0..<FuzzTests.inputs {
            var parts = (0..<Int.random(in: 1...4, using: &generator)).map { _ in
                captures[Int.random(in: 0..<captures.count, using: &generator)]
            }
            for _ in 0..<Int.random(in: 0...3, using: &generator) {
                let part = Int.random(in: 0..<parts.count, using: &generator)
                let index = Int.random(in: 0..<parts[part].count, using: &generator)
                parts[part][index] = .random(in: 0...255, using: &generator)
            }
            let packet = PacketCodec.encode(parts, withCRC: false, compresses: .random(using: &generator))
            let now = Self.start + .milliseconds(Int64(round))
            let directives = core.onPacket(packet, from: Self.outsider, now: now)
            let members = Set(core.members.map { "\($0.address):\($0.port)" })
            let sizes = directives.compactMap { directive -> Int? in
                guard case .send(let bytes, let target) = directive, !members.contains("\(target.host):\(target.port)")
                else { return nil }
                return bytes.count
            }
            #expect(sizes.count <= 1 && sizes.reduce(0, +) <= packet.count, "round \(round)")
            responded += sizes.count
            if core.nextDeadline <= now { _ = core.onTimer(now: now) }
        }
        #expect(responded > FuzzTests.inputs / TestEnvironment.scaled(200, full: 100))
    }

    @Test("unsolicited gossip acks and nacks are counted and ignored")
    func unsolicited() {
        var core = Self.core()
        for message in [GossipMessage.ack(sequence: 5, payload: [1, 2]), .nack(sequence: 5)] {
            #expect(core.onPacket(message.encoded(), from: Self.outsider, now: Self.start) == [])
        }
        #expect(core.statistics.unsolicited == 2)
    }

    @Test("malformed and oversized gossip packets are counted separately and get no response")
    func kinds() {
        var core = Self.core()
        var nested = Self.ping()
        for _ in 0..<20 { nested = PacketCodec.encode([nested, [0xfe]], withCRC: false) }
        for packet in [[], [0xfe], [0x00, 0xdf, 0xff], nested] {
            #expect(core.onPacket(packet, from: Self.outsider, now: Self.start) == [])
        }
        #expect(core.statistics.malformed == 3)
        #expect(core.statistics.oversized == 1)
    }

    // MARK: Members that do not exist

    @Test("a flood of forged members does not displace real members or overflow the member table or broadcast queue")
    func fabricatedMembers() {
        var core = Self.core()
        let names = (1...8).map { "real\($0)" }
        for (index, name) in names.enumerated() {
            _ = core.onPacket(Self.alive(name, "10.0.0.\(index + 2)"), from: Self.outsider, now: Self.start)
        }
        // A note of this length makes the metadata 512 bytes, the most that is accepted.
        let note = String(repeating: "x", count: 499)
        for number in 0..<8_000 {
            let host = "10.7.\(number >> 8).\(number & 255)"
            _ = core.onPacket(Self.alive("fake\(number)", host, note: note), from: Self.outsider, now: Self.start)
        }
        let limits = core.settings
        #expect(core.members.count == limits.membersMax + 1)
        #expect(core.queue.count <= 4_096)
        #expect(core.queue.contains(.member("fake0")))
        for name in names { #expect(core.members.contains { $0.name == name && $0.state == .alive }, "\(name)") }
        #expect(core.statistics.ignored >= 8_000 - limits.membersMax)
    }

    @Test("when there are too many dead members, those that never answered a probe are evicted first")
    func lostMembers() {
        var core = Self.core { $0.deadMax = 8 }
        let real = NodeAddress(literal: "10.0.0.2", port: 7_946)!
        _ = core.onPacket(Self.alive("real", "10.0.0.2"), from: real, now: Self.start)
        Self.acknowledgeProbe(&core, of: real)
        Self.bury("real", &core)
        var now = core.now
        for number in 0..<100 {
            now = now + .milliseconds(1)
            _ = core.onPacket(Self.alive("fake\(number)", "10.7.0.\(number)"), from: Self.outsider, now: now)
            Self.bury("fake\(number)", &core)
        }
        // A round of probes evicts the oldest dead members beyond `deadMax`.
        for _ in 0..<200 { _ = core.onTimer(now: core.nextDeadline) }
        #expect(core.members.count <= 8 + 1)
        #expect(core.members.contains { $0.name == "real" })
    }

    private static func bury(_ name: String, _ core: inout GossipCore) {
        let claim = GossipMessage.dead(Accusation(incarnation: 5, node: name, from: "someone")).encoded()
        _ = core.onPacket(claim, from: Self.outsider, now: core.now)
    }

    /// Runs the timer until the member is probed, and acknowledges the probe.
    private static func acknowledgeProbe(_ core: inout GossipCore, of member: NodeAddress) {
        for _ in 0..<100 {
            for directive in core.onTimer(now: core.nextDeadline) {
                guard case .send(let bytes, member) = directive, let packet = try? PacketCodec.decode(bytes) else {
                    continue
                }
                for case .ping(let ping) in packet.messages {
                    let ack = GossipMessage.ack(sequence: ping.sequence, payload: []).encoded()
                    _ = core.onPacket(ack, from: member, now: core.now)
                    return
                }
            }
        }
        Issue.record("the member is never probed")
    }

    // MARK: False accusations

    @Test("a member whose incarnation number has reached the maximum can still refute a suspicion")
    func top() {
        let peer = NodeAddress(literal: "10.0.0.2", port: 7_946)!
        let claim = Self.alive("peer", "10.0.0.2", incarnation: GossipCore.incarnationMax)
        for untilDead in [false, true] {
            var core = Self.core()
            _ = core.onPacket(claim, from: peer, now: Self.start)
            // The member does not respond for a while.
            let wanted = untilDead ? MemberState.dead : .suspect
            for _ in 0..<1_000 where core.members[1].state != wanted {
                _ = core.onTimer(now: core.nextDeadline)
            }
            #expect(core.members[1].state == wanted)
            _ = core.onPacket(claim, from: peer, now: core.now)
            #expect(core.members[1].state == .alive)
        }
    }

    @Test("a node refutes a thousand reports of its own death, and its broadcast queue stays bounded")
    func deathMessages() {
        var core = Self.core()
        _ = core.onPacket(Self.alive("peer", "10.0.0.2"), from: Self.outsider, now: Self.start)
        for _ in 0..<1_000 {
            let claim = Accusation(incarnation: core.incarnation, node: "me", from: "x")
            _ = core.onPacket(GossipMessage.dead(claim).encoded(), from: Self.outsider, now: Self.start)
            _ = core.onPacket(GossipMessage.suspect(claim).encoded(), from: Self.outsider, now: Self.start)
        }
        #expect(core.incarnation == 1_100)
        #expect(core.queue.count == 2)
        #expect(core.healthScore <= GossipProfile.healthScoreMax)
    }
}
