import NIOCore
import Testing

@testable import Gossip

/// Tests a seed whose name resolves differently from one attempt to the next.
@Suite("Seeds by name")
struct SeedTests {
    private static let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)

    private static func core() -> GossipCore {
        GossipCore(
            .init(
                name: "me",
                address: NodeAddress(literal: "10.0.0.1", port: 7_946)!,
                bootEpoch: 1,
                incarnation: 100,
                seedCount: 1,
                randomSeed: 1
            ),
            now: Self.start
        )
    }

    private static func addresses(_ hosts: String...) -> Result<[NodeAddress], StreamFailure> {
        .success(hosts.map { NodeAddress(literal: $0, port: 7_946)! })
    }

    private static func opened(_ directives: [Directive]) -> [(id: StreamID, host: String)] {
        directives.compactMap { if case .open(let id, let target, _, _) = $0 { (id, target.host) } else { nil } }
    }

    /// Runs the timer until the seed is looked up again.
    private static func nextLookUp(_ core: inout GossipCore) -> NIODeadline? {
        for _ in 0..<1_000 {
            let now = core.nextDeadline
            if core.onTimer(now: now).contains(.resolve(seed: 0)) { return now }
        }
        return nil
    }

    @Test("a joining node tries every IPv4 and IPv6 address of a seed, but skips public addresses and its own address")
    func allAddresses() {
        var core = Self.core()
        #expect(core.start(now: Self.start) == [.resolve(seed: 0)])
        let found = Self.addresses("10.0.0.1", "10.0.0.2", "10.0.0.3", "fd00::4", "203.0.113.9")
        let directives = core.onResolved(seed: 0, found, now: Self.start)
        #expect(Self.opened(directives).map(\.host) == ["10.0.0.2", "10.0.0.3", "fd00::4"])
    }

    @Test("at most 64 addresses of a seed are tried at a time")
    func manyAddresses() {
        var core = Self.core()
        _ = core.start(now: Self.start)
        let all = (0..<1_000).map { NodeAddress(literal: "10.1.\($0 / 250).\($0 % 250)", port: 7_946)! }
        #expect(Self.opened(core.onResolved(seed: 0, .success(all), now: Self.start)).count == 64)
    }

    @Test("a gossip seed's host name is resolved again for every attempt to join")
    func anew() throws {
        var core = Self.core()
        _ = core.start(now: Self.start)
        var now = Self.start
        for host in ["10.0.0.2", "10.0.0.3", "fd00::4"] {
            let opened = Self.opened(core.onResolved(seed: 0, Self.addresses(host), now: now))
            #expect(opened.map(\.host) == [host])
            for stream in opened { _ = core.onStream(stream.id, .failure(.unreachable("gone")), now: now) }
            now = try #require(Self.nextLookUp(&core))
            #expect(now - Self.start < .seconds(60))
        }
    }

    @Test("a gossip seed whose name keeps failing to resolve is looked up again at least every 15 seconds")
    func unknown() throws {
        var core = Self.core()
        _ = core.start(now: Self.start)
        for attempt in 1...20 {
            _ = core.onResolved(seed: 0, .failure(.unreachable("unknown name")), now: core.now)
            let requestedAt = core.now
            let again = try #require(Self.nextLookUp(&core), "attempt \(attempt)")
            #expect(again - requestedAt < .seconds(15), "attempt \(attempt)")
        }
    }

    @Test("if a seed address turns out to lead back to the node itself, the node skips that address from then on")
    func itself() throws {
        var core = Self.core()
        _ = core.start(now: Self.start)
        let own = Self.addresses("127.0.1.1")
        let stream = try #require(Self.opened(core.onResolved(seed: 0, own, now: Self.start)).first)
        let request = GossipMessage.pushPull(PushPull(isJoin: false))
        let source = NodeAddress(literal: "127.0.0.1", port: 40_000)!
        let bytes = try #require(core.onStreamMessage(request, from: source, now: Self.start).response)
        var decoder = StreamDecoder(isResponse: true)
        let response = try #require(try decoder.receive(bytes))
        #expect(core.onStream(stream.id, .success(response), now: Self.start).isEmpty, "nobody was joined")
        #expect(!core.isAnnounced && core.members.count == 1 && core.incarnation == 100)
        let again = try #require(Self.nextLookUp(&core))
        #expect(Self.opened(core.onResolved(seed: 0, own, now: again)).isEmpty)
    }

    @Test("a node without peers warns of an unresponsive seed after ten seconds, then once a minute")
    func unresponsiveSeed() throws {
        var core = Self.core()
        _ = core.start(now: Self.start)
        var now = Self.start
        var warnings: [TimeAmount] = []
        while now < Self.start + .minutes(10) {
            let failure = Result<[NodeAddress], StreamFailure>.failure(.unreachable("unknown name"))
            for directive in core.onResolved(seed: 0, failure, now: now) {
                if case .notice(.seedUnresponsive(0, _, "unknown name", isAlone: true, isPersistent: true)) = directive
                {
                    warnings.append(now - Self.start)
                }
            }
            now = try #require(Self.nextLookUp(&core))
        }
        #expect((8...10).contains(warnings.count))
        #expect((TimeAmount.seconds(10)...TimeAmount.seconds(20)).contains(try #require(warnings.first)))
    }
}
