import NIOCore
import Testing

@testable import Gossip

@Suite("Forgetting members")
struct ForgetTests {
    private static let start: NIODeadline = .uptimeNanoseconds(1_000_000_000_000)

    private static func node(_ number: Int, epoch: UInt64 = 50, incarnation: UInt32 = 100) throws -> Instance {
        let bytes: [UInt8] = [10, 0, UInt8(number / 200), UInt8(number % 200 + 1)]
        let address: NodeAddress = try #require(NodeAddress(bytes: bytes, port: 7_946))
        return Instance(
            .init(name: "n\(number)", address: address, bootEpoch: epoch, incarnation: incarnation, randomSeed: 1),
            now: Self.start
        )
    }

    /// Returns n1 after n2 has joined, died and been forgotten.
    private static func survivor() throws -> Instance {
        var instance: Instance = try Self.node(1)
        instance.merge(alive: try Self.node(2).ownAlive)
        _ = instance.confirmDead("n2", bootEpoch: nil, now: Self.start)
        _ = instance.removeDeparted("n2", now: Self.start)
        return instance
    }

    @Test("a forgotten member is not listed, probed or stored")
    func removed() throws {
        let instance: Instance = try Self.survivor()
        #expect(instance.members.count == 1)
        #expect(instance.deadCount == 0)
        #expect(instance.absentees.all.isEmpty)
        #expect(instance.acquaintances.isEmpty)
    }

    @Test("a live member is not removed")
    func live() throws {
        var instance: Instance = try Self.node(1)
        instance.merge(alive: try Self.node(2).ownAlive)
        _ = instance.removeDeparted("n2", now: Self.start)
        #expect(instance.presence(of: "n2") == .live)
    }

    @Test("a stale push/pull exchange does not restore a forgotten member", arguments: MemberState.allCases)
    func staleExchange(state: MemberState) throws {
        var instance: Instance = try Self.survivor()
        let sender: Instance = try Self.node(3)
        var exchange: PushPull = PushPull(isJoin: false)
        exchange.entries.append(PushPull.Entry(alive: sender.ownAlive, state: MemberState.alive.rawValue))
        exchange.entries.append(PushPull.Entry(alive: try Self.node(2).ownAlive, state: state.rawValue))
        _ = instance.onStreamMessage(.pushPull(exchange), from: sender.settings.address, now: Self.start)
        #expect(instance.presence(of: "n3") == .live)
        #expect(instance.presence(of: "n2") == .unknown)
    }

    @Test("a forgotten member rejoins when it restarts or refutes its death")
    func rejoins() throws {
        let returning: [Instance] = [try Self.node(2, epoch: 51), try Self.node(2, incarnation: 101)]
        for member in returning {
            var instance: Instance = try Self.survivor()
            instance.merge(alive: member.ownAlive)
            #expect(instance.presence(of: "n2") == .live)
            #expect(instance.tombstones.isEmpty)
        }
    }

    @Test("hosts that are replaced under new names leave bounded state", arguments: [false, true])
    func bounded(forgets: Bool) throws {
        var instance: Instance = try Self.node(1)
        for number in 2..<400 {
            instance.merge(alive: try Self.node(number).ownAlive)
            _ = instance.confirmDead("n\(number)", bootEpoch: nil, now: Self.start)
            if forgets { _ = instance.removeDeparted("n\(number)", now: Self.start) }
        }
        instance.reap()
        #expect(instance.peers.count <= instance.settings.deadMax)
        #expect(instance.probeList.names.count == instance.peers.count)
        #expect(instance.tombstones.count <= Instance.tombstonesMax)
        #expect(instance.acquaintances.count <= Absentees.countMax)
        instance.now = Self.start + TimeAmount.hours(8 * 24)
        instance.reap()
        #expect(instance.peers.isEmpty)
        #expect(instance.tombstones.isEmpty)
        #expect(instance.acquaintances.isEmpty)
    }
}
