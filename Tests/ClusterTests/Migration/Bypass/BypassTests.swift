import LocalBroker
import NIOCore
import Testing

@testable import DunlinClusterCore

@Suite("Bypassing an unresponsive peer")
struct BypassTests {
    /// Cores whose brokers have no sessions, joined by ordered links. The link from `a` to `b` is named "ab".
    private final class Nodes {
        var cores: [String: MigrationCore] = [:]
        var stalled: Set<String> = []
        var results: [UInt64: MigrationCore.Refusal?] = [:]
        var now = NIODeadline.uptimeNanoseconds(1_000_000_000_000)
        private var queue: [(from: String, to: String, message: MigrationMessage)] = []

        init(_ names: [String] = ["a", "b", "c"]) {
            for (index, name) in names.enumerated() {
                self.cores[name] = MigrationCore(name: name, epoch: UInt64(index))
            }
            for name in names {
                for peer in names where peer != name {
                    self.run(name) { $0.onKnown(peer, epoch: 1, now: self.now) }
                    self.run(name) { $0.onLinkUp(peer, now: self.now) + $0.bypass.onLinkUp(peer) }
                }
            }
        }

        func run(_ name: String, _ event: (inout MigrationCore) -> [MigrationCore.Action]) {
            self.apply(name, event)
            while let index = self.queue.firstIndex(where: { !self.stalled.contains($0.from + $0.to) }) {
                let next = self.queue.remove(at: index)
                self.apply(next.to) { $0.onMessage(next.message, from: next.from, now: self.now) }
            }
        }

        private func apply(_ name: String, _ event: (inout MigrationCore) -> [MigrationCore.Action]) {
            guard var core = self.cores[name] else { return }
            let actions = event(&core)
            self.cores[name] = core
            for action in actions {
                switch action {
                case .send(let message, let peer): self.queue.append((name, peer, message))
                case .fence(let key, _): self.apply(name) { $0.onFenced(key, .none, now: self.now) }
                case .finish(let number, _, let refusal): self.results.updateValue(refusal, forKey: number)
                default: break
                }
            }
        }

        func freezeC() { self.stalled = ["ac", "bc", "ca", "cb"] }

        func resume() {
            self.stalled = []
            self.run("a") { _ in [] }
        }

        func connect(_ client: String, to name: String = "a", discards: Bool = false, epoch: UInt64 = 5) -> UInt64 {
            var number: UInt64 = 0
            self.run(name) {
                let claim = $0.onConnect(
                    clientID: client,
                    userName: nil,
                    discards: discards,
                    epoch: epoch,
                    now: self.now
                )
                number = claim.number
                return claim.actions
            }
            return number
        }

        func isAccepted(_ number: UInt64) -> Bool { self.results[number] == .some(nil) }

        func isAcceptedSoon(_ number: UInt64, at name: String = "a") -> Bool {
            self.now = self.now + .milliseconds(100)
            for _ in 0..<3 { self.run(name) { $0.onResponseCheck() } }
            return self.isAccepted(number)
        }
    }

    @Test("each time a peer freezes, only the first session claim waits for it", arguments: [false, true])
    func frozen(discards: Bool) {
        let nodes = Nodes()
        for _ in 0..<2 {
            nodes.freezeC()
            let first = nodes.connect("s", discards: discards)
            #expect(!nodes.isAccepted(first))
            #expect(nodes.isAcceptedSoon(first))
            #expect(nodes.isAccepted(nodes.connect("t", discards: discards)))
            #expect(nodes.isAccepted(nodes.connect("s", discards: discards)))
            nodes.resume()
            #expect(nodes.cores.values.allSatisfy { $0.late.count == 0 && $0.late.violatedInvariant == nil })
        }
    }

    @Test("a session claim does not bypass a peer that lags but keeps responding")
    func laggingPeer() {
        let nodes = Nodes()
        nodes.freezeC()
        let numbers = (0..<5).map { nodes.connect("s\($0)") }
        for number in numbers {
            for _ in 0..<2 { nodes.run("a") { $0.onResponseCheck() } }
            #expect(nodes.cores["a"]?.bypass.isIdle == true)
            nodes.run("a") { $0.onNoSessions([number], from: "c", now: nodes.now) }
        }
        #expect(nodes.cores["a"]?.needsResponseCheck == false)
    }

    @Test("if all peers are slow to respond to a session claim, the slowest gets extra time before it is bypassed")
    func slowCluster() {
        let nodes = Nodes()
        nodes.stalled = ["ba", "ca"]
        let number = nodes.connect("s")
        #expect(!nodes.isAcceptedSoon(number))
        nodes.stalled = ["ca"]
        for _ in 0..<2 { nodes.run("a") { $0.onResponseCheck() } }
        #expect(nodes.cores["a"]?.bypass.isIdle == true)
        #expect(nodes.isAcceptedSoon(number))
    }

    @Test("a frozen peer can still be bypassed after its link has gone down")
    func linkTimeout() {
        let nodes = Nodes()
        nodes.freezeC()
        nodes.cores["a"]?.onLinkDown("c", now: nodes.now)
        #expect(nodes.isAcceptedSoon(nodes.connect("s")))
    }

    @Test(
        "a connecting client waits for a frozen peer that may have its session",
        arguments: ["s", "2abcdefghijkl-7", "$bridge/x"],
        [false, true]
    )
    func related(client: String, discards: Bool) {
        let nodes = Nodes()
        #expect(nodes.isAccepted(nodes.connect("s", to: "c", epoch: 1)))
        nodes.freezeC()
        #expect(nodes.isAcceptedSoon(nodes.connect("temperature-1")))
        #expect(!nodes.isAcceptedSoon(nodes.connect(client, discards: discards)))
    }

    @Test("a node that session claims have bypassed accepts a client only after it has received those claims")
    func stalledLink() {
        let nodes = Nodes()
        nodes.stalled = ["ac", "ca"]
        #expect(nodes.isAcceptedSoon(nodes.connect("s")))
        let migrated = nodes.connect("s", to: "c", epoch: 6)
        #expect(!nodes.isAcceptedSoon(migrated, at: "c"))
        nodes.resume()
        #expect(nodes.isAccepted(migrated))
    }

    @Test("when a frozen node resumes, its pending claim is refused if another node has since claimed the session")
    func crossedClaims() {
        let nodes = Nodes()
        nodes.freezeC()
        let older = nodes.connect("s", to: "c", epoch: 1)
        #expect(nodes.isAcceptedSoon(nodes.connect("s")))
        nodes.resume()
        #expect(nodes.results[older] == .some(.superseded))
    }

    @Test(
        "a session claim bypasses a frozen peer only if that peer has sent its complete list of sessions",
        arguments: [false, true]
    )
    func sessionList(isSent: Bool) {
        let nodes = Nodes()
        nodes.cores["c"]?.bypass.onListBegun(for: "a")
        nodes.run("c") { $0.bypass.onLinkUp("a") }
        if isSent { nodes.run("c") { $0.bypass.onListSent(to: "a") } }
        nodes.freezeC()
        #expect(nodes.isAcceptedSoon(nodes.connect("s")) == isSent)
    }

    @Test("after a node loses all its links and regains one, its session claims do not bypass the unlinked peers")
    func rejoining() {
        let nodes = Nodes()
        nodes.freezeC()
        for peer in ["b", "c"] { nodes.cores["a"]?.onLinkDown(peer, now: nodes.now) }
        nodes.run("a") { $0.onLinkUp("b", now: nodes.now) + $0.bypass.onLinkUp("b") }
        #expect(!nodes.isAcceptedSoon(nodes.connect("s")))
    }

    @Test(
        "a session claim does not bypass an unresponsive peer if no other peer responds as a witness",
        arguments: [["a", "c"], ["a", "b", "c"]]
    )
    func noWitness(names: [String]) {
        let nodes = Nodes(names)
        nodes.stalled = ["ba", "ca"]
        #expect(!nodes.isAcceptedSoon(nodes.connect("s")))
    }

    @Test("a session claim does not bypass a frozen peer once the table of client locations has evicted entries")
    func eviction() {
        let nodes = Nodes()
        nodes.cores["a"]?.directory = ClientLocationTable(countMin: 1)
        for client in ["s", "t", "u"] { #expect(nodes.isAccepted(nodes.connect(client, to: "c"))) }
        nodes.freezeC()
        #expect(!nodes.isAcceptedSoon(nodes.connect("s")))
    }

    @Test("the message that announces the bypass of a peer has a fixed encoding, and an unknown step code is rejected")
    func encoding() throws {
        let message = MigrationMessage.bypass(BypassMessage(.request, 7, node: "c"))
        #expect(message.encode() == ByteBuffer(bytes: [31, 7, 3, 1, 99]))
        #expect(try MigrationMessage.decode(message.encode()) == message)
        #expect(throws: LinkError.self) { try MigrationMessage.decode(ByteBuffer(bytes: [31, 7, 6, 0])) }
    }
}
