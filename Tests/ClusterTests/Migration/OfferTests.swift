import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Sessions that are offered to peers")
struct OfferTests {
    private let now = NIODeadline.uptimeNanoseconds(1_000_000_000)

    private func core(linked peers: [String]) -> MigrationCore {
        var core = MigrationCore(name: "a", epoch: 0)
        for peer in peers { _ = core.onLinkUp(peer, now: self.now) }
        return core
    }

    private func sessions(_ count: Int) -> [OfferedSession] {
        (0..<count).map { OfferedSession(clientID: "s\($0)", userName: nil, epoch: UInt64($0 + 1)) }
    }

    private func offered(_ actions: [MigrationCore.Action]) -> [String: [String]] {
        var offered: [String: [String]] = [:]
        for case .send(.offer(let sessions), let peer) in actions {
            offered[peer, default: []] += sessions.map(\.clientID)
        }
        return offered
    }

    /// Simulates a peer that claims a session and stores it.
    private func take(
        _ client: String,
        number: UInt64,
        by peer: String,
        from core: inout MigrationCore
    ) -> [MigrationCore.Action] {
        self.send(client, number: number, to: peer, from: &core)
            + core.onMessage(.taken(claim: number, laggingPeers: []), from: peer, now: self.now)
    }

    /// Simulates a peer that claims a session and receives it, but has not stored it yet.
    private func send(
        _ client: String,
        number: UInt64,
        to peer: String,
        from core: inout MigrationCore
    ) -> [MigrationCore.Action] {
        let key = ClaimKey(destination: peer, number: number)
        let claim = MigrationMessage.Claim(number: number, epoch: 1, discards: false, clientID: client, userName: nil)
        var actions = core.onMessage(.claim(claim), from: peer, now: self.now)
        actions += core.onFenced(key, .held(epoch: 1, subscriptions: ByteBuffer()), now: self.now)
        actions += core.onMessage(
            .markerRequest(claim: number, source: "a", tableSequence: 0),
            from: peer,
            now: self.now
        )
        actions += core.onQuiesced(key, source: "a", now: self.now)
        for origin in core.peers.linked.sorted() {
            actions += core.onMessage(.marker(key, source: "a"), from: origin, now: self.now)
        }
        return actions + core.onCaptured(key, ByteBuffer(integer: 1 as UInt8), now: self.now)
    }

    /// Simulates the claim that `b` sends when a client connects to it.
    @discardableResult
    private func connect(
        _ client: String,
        finding fenced: MigrationCore.Fenced,
        at core: inout MigrationCore
    ) -> [MigrationCore.Action] {
        let claim = MigrationMessage.Claim(number: 999, epoch: 999, discards: false, clientID: client, userName: nil)
        _ = core.onMessage(.claim(claim), from: "b", now: self.now)
        return core.onFenced(ClaimKey(destination: "b", number: 999), fenced, now: self.now)
    }

    @Test("a stopping node offers each peer 32 sessions at first, and one more for each session that migrates")
    func spreads() {
        var core = self.core(linked: ["b", "c", "d"])
        // d is linked, but is about to stop too.
        let first = self.offered(core.offer(self.sessions(100), to: ["b", "c"], now: self.now))
        #expect(first.keys.sorted() == ["b", "c"])
        #expect(first["b"]?.count == 32 && first["c"]?.count == 32)
        let client = first["b"]?.first ?? ""
        let next = self.take(client, number: 1, by: "b", from: &core)
        #expect(next.contains(.leave(ClaimKey(destination: "b", number: 1), keepsRoutes: false)))
        #expect(self.offered(next).values.flatMap(\.self) == ["s64"])
        #expect(!next.contains(.offersOver))
    }

    @Test("a stopping node offers fewer sessions at a time while reconnecting clients are claiming their sessions")
    func clientsFirst() {
        var core = self.core(linked: ["b"])
        _ = core.offer(self.sessions(200), to: ["b"], now: self.now)
        _ = self.take("s199", number: 199, by: "b", from: &core)
        for number in 0..<60 {
            #expect(self.offered(self.take("s\(number)", number: UInt64(number), by: "b", from: &core)).isEmpty)
        }
        #expect(self.offered(self.send("s60", number: 60, to: "b", from: &core)) == ["b": ["s64"]])
        // No further client has connected.
        _ = core.onMessage(.taken(claim: 60, laggingPeers: []), from: "b", now: self.now + .milliseconds(20))
        #expect(core.offers?.open.count == 64)
    }

    @Test("a stopping node does not slow its session offers when peers claim sessions that it does not have")
    func otherClients() {
        var core = self.core(linked: ["b"])
        _ = core.offer(self.sessions(100), to: ["b"], now: self.now)
        self.connect("new", finding: .none, at: &core)
        #expect(self.offered(self.take("s0", number: 1, by: "b", from: &core)) == ["b": ["s64"]])
    }

    @Test(
        "a stopping node does not offer a session that an authorized client has already claimed or discarded",
        arguments: [MigrationCore.Fenced.held(epoch: 1, subscriptions: ByteBuffer()), .none, .notAuthorized]
    )
    func withdrawn(fenced: MigrationCore.Fenced) {
        var core = self.core(linked: ["b"])
        _ = core.offer(self.sessions(66), to: ["b"], now: self.now)
        self.connect("s64", finding: fenced, at: &core)
        let actions = (0..<64).flatMap { self.take("s\($0)", number: UInt64($0), by: "b", from: &core) }
        #expect(self.offered(actions)["b"] == (fenced == .notAuthorized ? ["s64", "s65"] : ["s65"]))
    }

    @Test("after handing a session over, a node reports the session's new location only to the first claim for it")
    func handedOff() {
        var core = self.core(linked: ["b", "c"])
        _ = core.onKnown("c", epoch: 7, now: self.now)
        _ = core.offer(self.sessions(1), to: ["c"], now: self.now)
        _ = self.take("s0", number: 1, by: "c", from: &core)
        let hint = MigrationCore.Action.send(.handedOff(claim: 999, holder: NodeID(name: "c", epoch: 7)), to: "b")
        #expect(self.connect("s0", finding: .none, at: &core).first == hint)
        // The hint is given only once. Otherwise b would retry forever if the session has ended at c.
        #expect(!self.connect("s0", finding: .none, at: &core).contains(hint))
    }

    @Test(
        "a claim is interrupted if the session was handed to a node that had already reported not having it",
        arguments: [true, false]
    )
    func handedOffAfterResponse(sourceResponds: Bool) {
        var source = self.core(linked: ["b", "c"])
        _ = source.onKnown("c", epoch: 7, now: self.now)
        _ = source.offer(self.sessions(1), to: ["c"], now: self.now)

        var claimant = MigrationCore(name: "b", epoch: 0)
        for peer in ["a", "c"] { _ = claimant.onLinkUp(peer, now: self.now) }
        _ = claimant.onKnown("c", epoch: 7, now: self.now)
        let claim = claimant.onConnect(clientID: "s0", userName: nil, discards: false, epoch: 9, now: self.now)
        _ = claimant.onMessage(.response(claim: claim.number, .none, epoch: 0), from: "c", now: self.now)

        _ = self.send("s0", number: 1, to: "c", from: &source)
        for case .send(let message, "a") in claim.actions { _ = source.onMessage(message, from: "b", now: self.now) }
        var replies = source.onMessage(.taken(claim: 1, laggingPeers: []), from: "c", now: self.now)
        if sourceResponds {
            replies += source.onFenced(ClaimKey(destination: "b", number: claim.number), .none, now: self.now)
        }

        var actions: [MigrationCore.Action] = []
        for case .send(let message, "b") in replies { actions += claimant.onMessage(message, from: "a", now: self.now) }
        actions += claimant.onPeerAbsent("a", now: self.now)
        #expect(actions.contains(.finish(claim.number, sources: [], .interrupted)))
    }

    @Test("a stopping node does not offer its peers a session that is already migrating")
    func leaving() {
        var core = self.core(linked: ["b"])
        _ = self.send("s0", number: 1, to: "b", from: &core)
        #expect(self.offered(core.offer(self.sessions(2), to: ["b"], now: self.now)) == ["b": ["s1"]])
    }

    @Test("a stopping node finishes its handover once every offered session has migrated")
    func ends() {
        var core = self.core(linked: ["b"])
        #expect(core.offer([], to: ["b"], now: self.now) == [.offersOver])
        _ = core.offer(self.sessions(2), to: ["b"], now: self.now)
        #expect(!self.take("s0", number: 1, by: "b", from: &core).contains(.offersOver))
        #expect(self.take("s1", number: 2, by: "b", from: &core).last == .offersOver)
        #expect(core.nextDeadline == nil)
    }

    @Test("a stopping node gives up offering its sessions if no peer is linked, or if no peer claims them in time")
    func stays() throws {
        var core = self.core(linked: ["b"])
        #expect(core.offer(self.sessions(2), to: ["c"], now: self.now) == [.offersOver])
        _ = core.offer(self.sessions(100), to: ["b"], now: self.now)
        var over = false
        for _ in 0..<2 {
            let deadline = try #require(core.nextDeadline)
            over = core.onTime(deadline).contains(.offersOver)
        }
        #expect(over)
    }

    @Test("a stopping node keeps its session offers open for a slow peer as long as that peer keeps claiming sessions")
    func slow() {
        var core = self.core(linked: ["b", "c"])
        let offered = self.offered(core.offer(self.sessions(10), to: ["b", "c"], now: self.now))
        var now = self.now
        for (index, client) in (offered["b"] ?? []).enumerated() {
            now = now + core.settings.offerTimeout - .milliseconds(1)
            #expect(core.onTime(now).allSatisfy { $0 != .offersOver })
            let claim = MigrationMessage.Claim(
                number: UInt64(index + 1),
                epoch: 1,
                discards: false,
                clientID: client,
                userName: nil
            )
            #expect(core.offers?.open[client] != nil)
            _ = core.onMessage(.claim(claim), from: "b", now: now)
        }
        // The other peer has claimed nothing.
        #expect(core.offers?.open.values.allSatisfy { $0.peer == "b" } == true)
    }

    @Test("if a peer is gone, a stopping node offers the sessions that were meant for it to another peer")
    func again() {
        var core = self.core(linked: ["b", "c"])
        let first = self.offered(core.offer(self.sessions(4), to: ["b", "c"], now: self.now))
        let again = self.offered(core.onPeerAbsent("b", now: self.now))
        #expect(again.keys.sorted() == ["c"])
        #expect(Set(again["c"] ?? []) == Set(first["b"] ?? []) && first["b"]?.count == 2)
        #expect(core.onPeerAbsent("c", now: self.now).last == .offersOver)
    }

    @Test("only the last node that has taken a client's session is reported, and only once")
    func lastHolder() {
        let (first, second) = (NodeID(name: "b", epoch: 1), NodeID(name: "c", epoch: 1))
        var sessions = HandedOffSessions()
        for client in ["moved", "stayed", "unknown"] { sessions.note(client, at: first) }
        sessions.note("moved", at: second)
        sessions.note("unknown", at: nil)
        let clients: [String] = ["moved", "stayed", "unknown", "other"]
        #expect(clients.map(sessions.contains) == [true, true, false, false])
        let holders: [NodeID?] = clients.map { sessions.takeHolder(of: $0) }
        #expect(holders == [second, first, nil, nil])
        #expect(clients.filter(sessions.contains) == [])
    }

    @Test("the timeout for session offers does not cancel a migration in progress")
    func inProgress() throws {
        var core = self.core(linked: ["b"])
        _ = core.offer(self.sessions(1), to: ["b"], now: self.now)
        let claim = MigrationMessage.Claim(number: 1, epoch: 1, discards: false, clientID: "s0", userName: nil)
        _ = core.onMessage(.claim(claim), from: "b", now: self.now)
        _ = core.onFenced(
            ClaimKey(destination: "b", number: 1),
            .held(epoch: 1, subscriptions: ByteBuffer()),
            now: self.now
        )
        let deadline = try #require(core.nextDeadline)
        #expect(core.onTime(deadline).isEmpty)
        #expect(core.onMessage(.cancelled(claim: 1), from: "b", now: deadline).last == .offersOver)
    }
}
