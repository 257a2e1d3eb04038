import NIOCore
import TestSupport
import Testing

@testable import Gossip

@Suite("Forged packets")
struct HostilePacketTests {
    private static let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)
    private static let stranger = NodeAddress(literal: "10.0.9.9", port: 4_000)!

    private static func instance(
        hasKey: Bool = false,
        _ change: (inout Instance.Settings) -> Void = { _ in }
    ) -> Instance {
        var settings = Instance.Settings(
            name: "me",
            address: NodeAddress(literal: "10.0.0.1", port: 7_946)!,
            bootEpoch: 1,
            incarnation: 100,
            allowsPublicAddresses: hasKey,
            randomSeed: 1
        )
        change(&settings)
        var instance = Instance(settings, now: Self.start)
        instance.hasMetOthers = true
        return instance
    }

    private static func alive(_ name: String, _ host: String, incarnation: UInt32 = 5, note: String = "") -> [UInt8] {
        Message.alive(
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
        Message.ping(Ping(sequence: sequence, target: target)).encoded()
    }

    /// The packets that are sent to any address other than `members`.
    private static func responses(_ directives: [Directive], without members: [NodeAddress] = []) -> [[UInt8]] {
        directives.compactMap {
            if case .send(let bytes, let target) = $0, !members.contains(target) { bytes } else { nil }
        }
    }

    // MARK: Amplification

    @Test("the response to a ping is never larger than the ping")
    func smallerResponse() {
        for name in ["", "m", "me"] {
            for sequence in [0, 1, 200, 70_000, UInt32.max] {
                let instance = Self.instance { $0.name = name.isEmpty ? "me" : name }
                for packet in [Self.ping(name, sequence: sequence), [0x00, 0x80]] {
                    var copy = instance
                    let responses = Self.responses(copy.onPacket(packet, from: Self.stranger, now: Self.start))
                    #expect(responses.allSatisfy { $0.count <= packet.count })
                    #expect(responses.count == (packet.count == 2 ? 0 : 1))
                    #expect(copy.statistics.unanswered == 1 - responses.count)
                }
            }
        }
    }

    @Test("only one of many requests in a packet gets a response, even if the packet is compressed")
    func manyRequests() {
        let requests = [[UInt8]](repeating: Self.ping(), count: 127)
        for compresses in [false, true] {
            var instance = Self.instance()
            let packet = PacketCodec.encode(requests, withCRC: false, compresses: compresses)
            #expect(Self.responses(instance.onPacket(packet, from: Self.stranger, now: Self.start)).count == 1)
            #expect(instance.statistics.unanswered == 126)
        }
    }

    @Test("without a key, an indirect ping is relayed only to a member's address, and with a key to any")
    func relays() {
        let member = NodeAddress(literal: "10.0.0.2", port: 7_946)!
        let rows: [(name: String, host: String, hasKey: Bool, isPinged: Bool)] = [
            ("peer", "10.0.0.2", false, true), ("peer", "10.0.0.3", false, false), ("other", "10.0.0.2", false, false),
            ("other", "10.0.0.3", false, false), ("other", "10.0.0.3", true, true),
        ]
        for row in rows {
            var instance = Self.instance(hasKey: row.hasKey)
            _ = instance.onPacket(Self.alive("peer", "10.0.0.2"), from: member, now: Self.start)
            let target = NodeAddress(literal: row.host, port: 7_946)!
            let request = IndirectPing(
                sequence: 9,
                target: row.name,
                targetAddress: target.bytes,
                targetPort: target.port,
                wantsNack: true
            )
            let packet = PacketCodec.encode(
                [Message.indirectPing(request).encoded(), Message.indirectPing(request).encoded()],
                withCRC: false
            )
            let directives = instance.onPacket(packet, from: Self.stranger, now: Self.start)
            let pings = directives.count { if case .send(_, target) = $0 { true } else { false } }
            #expect(pings == (row.isPinged ? 1 : 0), "\(row)")
            #expect(instance.statistics.unanswered == (row.isPinged ? 1 : 2), "\(row)")
        }
    }

    @Test("a non-member is sent at most one packet in response, and never more bytes than it sent")
    func anyPacket() {
        var generator = SeededGenerator(seed: 20_261_127)
        let captures = GoldenPacket.plain.filter { !$0.isStream }.map {
            $0.bytes[0] == MessageType.hasCRC.rawValue ? Array($0.bytes[5...]) : $0.bytes
        }
        var instance = Self.instance { $0.name = "p4" }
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
            let directives = instance.onPacket(packet, from: Self.stranger, now: now)
            let members = Set(instance.members.map { "\($0.address):\($0.port)" })
            let sizes = directives.compactMap { directive -> Int? in
                guard case .send(let bytes, let target) = directive, !members.contains("\(target.host):\(target.port)")
                else { return nil }
                return bytes.count
            }
            #expect(sizes.count <= 1 && sizes.reduce(0, +) <= packet.count, "round \(round)")
            responded += sizes.count
            if instance.nextDeadline <= now { _ = instance.onTimer(now: now) }
        }
        #expect(responded > FuzzTests.inputs / TestEnvironment.scaled(200, full: 100))
    }

    @Test("unsolicited acks and nacks are counted and ignored")
    func unsolicited() {
        var instance = Self.instance()
        for message in [Message.ack(sequence: 5, payload: [1, 2]), .nack(sequence: 5)] {
            #expect(instance.onPacket(message.encoded(), from: Self.stranger, now: Self.start) == [])
        }
        #expect(instance.statistics.unsolicited == 2)
    }

    @Test("malformed and oversized packets are counted separately and get no response")
    func kinds() {
        var instance = Self.instance()
        var nested = Self.ping()
        for _ in 0..<20 { nested = PacketCodec.encode([nested, [0xfe]], withCRC: false) }
        for packet in [[], [0xfe], [0x00, 0xdf, 0xff], nested] {
            #expect(instance.onPacket(packet, from: Self.stranger, now: Self.start) == [])
        }
        #expect(instance.statistics.malformed == 3)
        #expect(instance.statistics.oversized == 1)
    }

    // MARK: Members that do not exist

    @Test("a flood of forged members leaves the table and the queue bounded, and real members alive")
    func fabricatedMembers() {
        var instance = Self.instance()
        let names = (1...8).map { "real\($0)" }
        for (index, name) in names.enumerated() {
            _ = instance.onPacket(Self.alive(name, "10.0.0.\(index + 2)"), from: Self.stranger, now: Self.start)
        }
        // This gives the largest accepted metadata, 512 bytes.
        let note = String(repeating: "x", count: 499)
        for number in 0..<8_000 {
            let host = "10.7.\(number >> 8).\(number & 255)"
            _ = instance.onPacket(Self.alive("fake\(number)", host, note: note), from: Self.stranger, now: Self.start)
        }
        let limits = instance.settings
        #expect(instance.members.count == limits.membersMax + 1)
        #expect(instance.queue.count <= 4_096)
        #expect(instance.queue.contains(.member("fake0")))
        for name in names { #expect(instance.members.contains { $0.name == name && $0.state == .alive }, "\(name)") }
        #expect(instance.statistics.ignored >= 8_000 - limits.membersMax)
    }

    @Test("a dead member that once responded is not evicted by forged ones that never did")
    func lostMembers() {
        var instance = Self.instance { $0.deadMax = 8 }
        let real = NodeAddress(literal: "10.0.0.2", port: 7_946)!
        _ = instance.onPacket(Self.alive("real", "10.0.0.2"), from: real, now: Self.start)
        Self.acknowledgeProbe(&instance, of: real)
        Self.bury("real", &instance)
        var now = instance.now
        for number in 0..<100 {
            now = now + .milliseconds(1)
            _ = instance.onPacket(Self.alive("fake\(number)", "10.7.0.\(number)"), from: Self.stranger, now: now)
            Self.bury("fake\(number)", &instance)
        }
        // A round of probes drops the oldest beyond the limit.
        for _ in 0..<200 { _ = instance.onTimer(now: instance.nextDeadline) }
        #expect(instance.members.count <= 8 + 1)
        #expect(instance.members.contains { $0.name == "real" })
    }

    private static func bury(_ name: String, _ instance: inout Instance) {
        let word = Message.dead(Accusation(incarnation: 5, node: name, from: "someone")).encoded()
        _ = instance.onPacket(word, from: Self.stranger, now: instance.now)
    }

    /// Runs the timer until the member is probed, and acknowledges the probe.
    private static func acknowledgeProbe(_ instance: inout Instance, of member: NodeAddress) {
        for _ in 0..<100 {
            for directive in instance.onTimer(now: instance.nextDeadline) {
                guard case .send(let bytes, member) = directive, let packet = try? PacketCodec.decode(bytes) else {
                    continue
                }
                for case .ping(let ping) in packet.messages {
                    let ack = Message.ack(sequence: ping.sequence, payload: []).encoded()
                    _ = instance.onPacket(ack, from: member, now: instance.now)
                    return
                }
            }
        }
        Issue.record("the member is never probed")
    }

    // MARK: False accusations

    @Test("a member that was driven to the highest incarnation can still refute a suspicion")
    func top() {
        let peer = NodeAddress(literal: "10.0.0.2", port: 7_946)!
        let word = Self.alive("peer", "10.0.0.2", incarnation: Instance.incarnationMax)
        for untilDead in [false, true] {
            var instance = Self.instance()
            _ = instance.onPacket(word, from: peer, now: Self.start)
            // The member does not respond for a while.
            let wanted = untilDead ? MemberState.dead : .suspect
            for _ in 0..<1_000 where instance.members[1].state != wanted {
                _ = instance.onTimer(now: instance.nextDeadline)
            }
            #expect(instance.members[1].state == wanted)
            _ = instance.onPacket(word, from: peer, now: instance.now)
            #expect(instance.members[1].state == .alive)
        }
    }

    @Test("a node refutes a thousand reports of its own death, and its queue stays bounded")
    func obituaries() {
        var instance = Self.instance()
        _ = instance.onPacket(Self.alive("peer", "10.0.0.2"), from: Self.stranger, now: Self.start)
        for _ in 0..<1_000 {
            let word = Accusation(incarnation: instance.incarnation, node: "me", from: "x")
            _ = instance.onPacket(Message.dead(word).encoded(), from: Self.stranger, now: Self.start)
            _ = instance.onPacket(Message.suspect(word).encoded(), from: Self.stranger, now: Self.start)
        }
        #expect(instance.incarnation == 1_100)
        #expect(instance.queue.count == 2)
        #expect(instance.healthScore <= GossipProfile.healthScoreMax)
    }
}
