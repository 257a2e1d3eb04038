import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Unresponsive nodes that may have a session")
struct UnresponsiveHolderTests {
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)
    private let timeout = MigrationCore.Settings().holderTimeout

    private func after(_ milliseconds: Int64) -> NIODeadline { self.start + .milliseconds(milliseconds) }

    /// Node `b`, which is linked to `a` and `c` and knows that the clients "s" and "u" were last at `a`.
    private func node() -> MigrationCore {
        var core = MigrationCore(name: "b", epoch: 0)
        for peer in ["a", "c"] {
            _ = core.onKnown(peer, epoch: 1, now: self.start)
            _ = core.onLinkUp(peer, now: self.start)
        }
        for client in ["s", "u"] { self.visit(client, "a", epoch: 5, core: &core) }
        return core
    }

    /// Simulates the claim that a peer sends when a client without a session on this node connects to that peer.
    private func visit(_ client: String, _ peer: String, epoch: UInt64, core: inout MigrationCore) {
        let claim = MigrationMessage.Claim(
            number: epoch,
            epoch: epoch,
            discards: false,
            clientID: client,
            userName: nil
        )
        let key = ClaimKey(destination: peer, number: epoch)
        #expect(core.onMessage(.claim(claim), from: peer, now: self.start).last == .fence(key, claim))
        _ = core.onFenced(key, .none, now: self.start)
    }

    /// Connects a client, and lets all nodes except `a` respond that they have no session for it.
    private func connect(
        _ client: String = "s",
        discards: Bool = false,
        to core: inout MigrationCore,
        at now: NIODeadline
    ) -> UInt64 {
        let (number, actions) = core.onConnect(
            clientID: client,
            userName: nil,
            discards: discards,
            epoch: 9,
            now: now
        )
        #expect(actions.count == 2)
        #expect(core.onMessage(.response(claim: number, .none, epoch: 0), from: "c", now: now).count == 1)
        return number
    }

    @Test("a claim waits for an unresponsive node that last had the session, and the wait is logged only once")
    func stalls() {
        var core = self.node()
        let number = self.connect(to: &core, at: self.start)
        #expect(core.onTime(self.after(999)).isEmpty)
        #expect(core.onTime(self.after(1_000)) == [.noteUnresponsive(of: "a", isOver: false)])
        #expect(core.nextDeadline == self.start + self.timeout)
        let other = self.connect(to: &core, at: self.after(500))
        #expect(core.onTime(self.after(1_500)).isEmpty)
        let subscriptions = ByteBuffer(integer: UInt32(0))
        for claim in [number, other] {
            let message = MigrationMessage.subscriptions(
                claim: claim,
                epoch: 5,
                isLast: true,
                laggingPeers: [],
                subscriptions
            )
            let actions = core.onMessage(message, from: "a", now: self.after(4_000))
            #expect(actions.last == .install(claim, source: "a", subscriptions))
        }
    }

    @Test("a client does not wait for an unresponsive node if it never used that node or requests a clean start")
    func others() {
        var core = self.node()
        let unrelated = self.connect("t", to: &core, at: self.start)
        #expect(core.onTime(self.after(1_000)) == [.finish(unrelated, sources: [], nil)])
        let clean = self.connect(discards: true, to: &core, at: self.start)
        #expect(core.onTime(self.after(1_000)) == [.finish(clean, sources: [], nil)])
    }

    @Test("a client that waits for a stalled node is served as soon as that node is declared dead")
    func dies() {
        var core = self.node()
        let number = self.connect(to: &core, at: self.start)
        _ = core.onTime(self.after(1_000))
        #expect(core.onPeerAbsent("a", now: self.after(2_600)) == [.finish(number, sources: [], nil)])
        #expect(core.late.count == 0)
    }

    @Test("all clients that wait for the same unresponsive node stop waiting at the same deadline")
    func neverDies() {
        var core = self.node()
        let first = self.connect(to: &core, at: self.start)
        _ = core.onTime(self.after(1_000))
        let end = self.start + self.timeout
        let second = self.connect("s", to: &core, at: end - .milliseconds(2_000))
        #expect(core.onTime(end - .milliseconds(1)).isEmpty)
        #expect(
            core.onTime(end) == [
                .noteUnresponsive(of: "a", isOver: true), .finish(first, sources: [], nil),
                .finish(second, sources: [], nil),
            ]
        )
        let third = self.connect("u", to: &core, at: end)
        #expect(core.onTime(end + .seconds(1)) == [.finish(third, sources: [], nil)])
        // The node responds after all, so later claims wait for it again.
        _ = core.onMessage(.response(claim: third, .none, epoch: 0), from: "a", now: end + .seconds(2))
        self.visit("u", "a", epoch: 20, core: &core)
        _ = self.connect("u", to: &core, at: end + .seconds(3))
        #expect(core.onTime(end + .seconds(4)) == [.noteUnresponsive(of: "a", isOver: false)])
    }

    @Test("a claim is sent to a live node whose link is down only if that node may have the session")
    func unlinked() {
        var core = self.node()
        core.onLinkDown("a", now: self.start)
        let now = self.after(3_000)
        #expect(core.onConnect(clientID: "t", userName: nil, discards: false, epoch: 9, now: now).actions.count == 1)
        let (number, actions) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: now)
        let claim = MigrationMessage.Claim(number: number, epoch: 9, discards: false, clientID: "s", userName: nil)
        #expect(actions == [.send(.claim(claim), to: "a"), .send(.claim(claim), to: "c")])
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "c", now: now)
        // When the link is back, the node announces a session that has already been claimed from it.
        _ = core.onLinkUp("a", now: self.after(4_500))
        let notified = core.onMessage(.owned([HeldSession(clientID: "s", epoch: 5)]), from: "a", now: self.after(4_500))
        #expect(notified.isEmpty)
        let last = core.onMessage(.response(claim: number, .none, epoch: 0), from: "a", now: self.after(4_600)).last
        #expect(last == .finish(number, sources: [], nil))
    }

    @Test("a claim does not wait for a stalled node once another node has sent the session")
    func found() {
        var core = self.node()
        self.visit("s", "c", epoch: 7, core: &core)
        #expect(core.directory.holders(of: "s") == .init(last: "c", epoch: 7, previous: "a"))
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: self.start)
        let found = MigrationMessage.subscriptions(
            claim: number,
            epoch: 7,
            isLast: true,
            laggingPeers: [],
            ByteBuffer(integer: UInt32(0))
        )
        _ = core.onMessage(found, from: "c", now: self.start)
        #expect(core.onTime(self.after(1_000)).isEmpty)
        #expect(core.claims[number]?.hasAllResponses == true)
    }

    @Test("a node that receives a session in a handover announces to the other nodes that it now has the session")
    func offered() {
        var core = self.node()
        let (number, actions) = core.onMerge(
            clientID: "o",
            userName: nil,
            epoch: 3,
            isNew: true,
            from: "a",
            now: self.start
        )
        #expect(actions.count == 1)
        let subscriptions = ByteBuffer(integer: UInt32(0))
        _ = core.onMessage(
            .subscriptions(claim: number, epoch: 3, isLast: true, laggingPeers: [], subscriptions),
            from: "a",
            now: self.start
        )
        _ = core.onInstalled(number, source: "a", tableSequence: 1, now: self.start)
        for node in ["a", "c"] {
            _ = core.onMessage(
                .marker(ClaimKey(destination: "b", number: number), source: "a"),
                from: node,
                now: self.start
            )
        }
        _ = core.onQuiesced(ClaimKey(destination: "b", number: number), source: "a", now: self.start)
        let last = core.onComplete(number, source: "a", isReadable: true, now: self.start)
        #expect(
            last == [
                .send(.owned([HeldSession(clientID: "o", epoch: 3)]), to: "c"), .finish(number, sources: ["a"], nil),
            ]
        )
    }

    @Test("when a peer lists its clients, the client location table forgets that any other client was on that peer")
    func census() throws {
        var locationTable = ClientLocationTable()
        let live = (0..<100).map { "live \($0)" }
        for client in live + (0..<2_000).map({ "ended \($0)" }) { locationTable.note(client, at: "a", epoch: 1) }
        locationTable.note("ended 0", at: "b", epoch: 2)
        locationTable.note("other", at: "b", epoch: 2)
        locationTable.note("other", at: "a", epoch: 3)
        for seed in UInt64(1)...8 {
            for client in live { locationTable.note(client, at: "a", epoch: 1) }
            let message = MigrationMessage.census(ClientCensus(of: live.map(StableHash.hash(_:)), seed: seed))
            guard case .census(let census) = try MigrationMessage.decode(message.encode()) else {
                throw CancellationError()
            }
            locationTable.prune("a", by: census)
        }
        #expect(live.allSatisfy { locationTable.holders(of: $0)?.last == "a" })
        #expect(locationTable.holders(of: "ended 0") == .init(last: "b", epoch: 2, previous: nil))
        #expect(locationTable.holders(of: "other") == .init(last: "b", epoch: 3, previous: nil))
        #expect(locationTable.count == live.count + 2)
        #expect(throws: LinkError.self) { try MigrationMessage.decode(ByteBuffer(bytes: [41, 1])) }
    }

    @Test("the client location table is bounded, and keeps a client's last two nodes even if reports are out of order")
    func locationTable() {
        var locationTable = ClientLocationTable(countMin: 100)
        locationTable.note("s", at: "a", epoch: 1)
        locationTable.note("s", at: "c", epoch: 5)
        locationTable.note("s", at: "b", epoch: 3)
        #expect(locationTable.holders(of: "s") == .init(last: "c", epoch: 5, previous: "b"))
        locationTable.note("s", at: "c", epoch: 7)
        locationTable.note("s", at: "d", epoch: 7)
        #expect(locationTable.holders(of: "s") == .init(last: "d", epoch: 7, previous: "c"))
        for index in 0..<1_000 {
            locationTable.note("t\(index)", at: "a", epoch: 1)
            #expect(locationTable.count <= 200)
        }
        #expect(locationTable.holders(of: "s") == nil)
        for index in 900..<1_000 { #expect(locationTable.holders(of: "t\(index)")?.last == "a") }
        locationTable.forget("t999", upTo: 1)
        #expect(locationTable.holders(of: "t999") == nil)
        // The client has connected to another node while its session was migrating to this one.
        locationTable.note("t998", at: "b", epoch: 3)
        locationTable.forget("t998", upTo: 2)
        #expect(locationTable.holders(of: "t998") == .init(last: "b", epoch: 3, previous: nil))
        for index in 0..<70_000 { locationTable.note("u", at: "node \(index)", epoch: UInt64(index)) }
        #expect(locationTable.holders(of: "u")?.last == "node 69999")
    }
}
