import NIOCore
import Testing

@testable import Gossip

@Suite("Forgetting members")
struct ForgetTests {
    private static let start: NIODeadline = .uptimeNanoseconds(1_000_000_000_000)

    private static func node(_ number: Int, epoch: UInt64 = 50, incarnation: UInt32 = 100) throws -> GossipCore {
        let bytes: [UInt8] = [10, 0, UInt8(number / 200), UInt8(number % 200 + 1)]
        let address: NodeAddress = try #require(NodeAddress(bytes: bytes, port: 7_946))
        return GossipCore(
            .init(name: "n\(number)", address: address, bootEpoch: epoch, incarnation: incarnation, randomSeed: 1),
            now: Self.start
        )
    }

    /// Returns n1 after n2 has joined, died and been forgotten.
    private static func survivor() throws -> GossipCore {
        var core: GossipCore = try Self.node(1)
        core.merge(alive: try Self.node(2).ownAlive)
        _ = core.confirmDead("n2", bootEpoch: nil, now: Self.start)
        _ = core.removeDeparted("n2", now: Self.start)
        return core
    }

    @Test("a forgotten member is not listed, probed or stored")
    func removed() throws {
        let core: GossipCore = try Self.survivor()
        #expect(core.members.count == 1)
        #expect(core.deadCount == 0)
        #expect(core.departedMembers.all.isEmpty)
        #expect(core.rememberedMembers.isEmpty)
    }

    @Test("forgetting a member has no effect while that member is alive")
    func live() throws {
        var core: GossipCore = try Self.node(1)
        core.merge(alive: try Self.node(2).ownAlive)
        _ = core.removeDeparted("n2", now: Self.start)
        #expect(core.presence(of: "n2") == .live)
    }

    @Test(
        "a forgotten member stays forgotten even if a peer's outdated push/pull state still lists it",
        arguments: MemberState.allCases
    )
    func staleExchange(state: MemberState) throws {
        var core: GossipCore = try Self.survivor()
        let sender: GossipCore = try Self.node(3)
        var exchange: PushPull = PushPull(isJoin: false)
        exchange.entries.append(PushPull.Entry(alive: sender.ownAlive, state: MemberState.alive.rawValue))
        exchange.entries.append(PushPull.Entry(alive: try Self.node(2).ownAlive, state: state.rawValue))
        _ = core.onStreamMessage(.pushPull(exchange), from: sender.settings.address, now: Self.start)
        #expect(core.presence(of: "n3") == .live)
        #expect(core.presence(of: "n2") == .unknown)
    }

    @Test("a forgotten member rejoins when it restarts or refutes its death")
    func rejoins() throws {
        let returning: [GossipCore] = [try Self.node(2, epoch: 51), try Self.node(2, incarnation: 101)]
        for member in returning {
            var core: GossipCore = try Self.survivor()
            core.merge(alive: member.ownAlive)
            #expect(core.presence(of: "n2") == .live)
            #expect(core.tombstones.isEmpty)
        }
    }

    @Test(
        "gossip state stays bounded when hundreds of members die and are replaced under new names",
        arguments: [false, true]
    )
    func bounded(forgets: Bool) throws {
        var core: GossipCore = try Self.node(1)
        for number in 2..<400 {
            core.merge(alive: try Self.node(number).ownAlive)
            _ = core.confirmDead("n\(number)", bootEpoch: nil, now: Self.start)
            if forgets { _ = core.removeDeparted("n\(number)", now: Self.start) }
        }
        core.reap()
        #expect(core.peers.count <= core.settings.deadMax)
        #expect(core.probeList.names.count == core.peers.count)
        #expect(core.tombstones.count <= GossipCore.tombstonesMax)
        #expect(core.rememberedMembers.count <= DepartedMembers.countMax)
        core.now = Self.start + TimeAmount.hours(8 * 24)
        core.reap()
        #expect(core.peers.isEmpty)
        #expect(core.tombstones.isEmpty)
        #expect(core.rememberedMembers.isEmpty)
    }
}
