import Foundation
import LocalBroker
import NIOCore
import NIOHTTP1
import Testing

@testable import DunlinConsole

@Suite("Console logins in a cluster")
struct ConsoleLoginTests {
    private let now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    private let ann = ConsoleSessions.Owner(name: "ann")

    @Test("a console login shared with a peer omits the token, and expires on time even if the nodes' clocks differ")
    func lifetime() throws {
        var (issuer, peer) = (ConsoleSessions(), ConsoleSessions())
        issuer.open("secret-token", self.ann, now: self.now)
        let sent = try JSONEncoder().encode(issuer.logins(now: self.now + .hours(11)))
        #expect(!String(decoding: sent, as: UTF8.self).contains("secret-token"))
        let clock = self.now + .hours(500)
        peer.merge(try JSONDecoder().decode([LoginsRequest.Login].self, from: sent), now: clock)
        peer.merge(issuer.logins(now: self.now), now: clock)
        #expect(peer["secret-token", now: clock + .minutes(59)] == self.ann)
        #expect(peer["secret-token", now: clock + .minutes(60)] == nil)
    }

    @Test(
        "after two nodes synchronize their console logins, a login or logout on either node applies to both",
        arguments: 0..<9
    )
    func exchange(states: Int) {
        // `states` encodes the login's state on each of the two nodes: 0 is unknown, 1 is open and 2 is closed.
        let kinds = [states / 3, states % 3]
        var nodes = kinds.map { kind in
            var sessions = ConsoleSessions()
            if kind > 0 { sessions.open("t", self.ann, now: self.now) }
            if kind > 1 { sessions.close("t") }
            return sessions
        }
        let request = LoginsRequest(digest: nodes[0].digest(now: self.now))
        let theirs = nodes[1].respond(request, now: self.now).logins
        #expect((theirs == nil) == (kinds[0] == kinds[1]))
        if let theirs {
            nodes[0].merge(theirs, now: self.now)
            let news = nodes[0].logins(beyond: theirs, now: self.now)
            #expect(news.isEmpty == (kinds[0] < kinds[1]))
            _ = nodes[1].respond(LoginsRequest(logins: news), now: self.now)
        }
        #expect(nodes[0].digest(now: self.now) == nodes[1].digest(now: self.now))
        for node in nodes { #expect((node["t", now: self.now] != nil) == (kinds.max() == 1)) }
    }

    @Test("a peer's stale copy cannot reopen a closed console login, even after the logout record has been evicted")
    func forgottenLogout() {
        var sessions = ConsoleSessions()
        sessions.open("t", self.ann, now: self.now)
        let stale = sessions
        sessions.close("t")
        let later = self.now + .seconds(1)
        let flood = (0..<ConsoleSessions.rememberedMax).map {
            LoginsRequest.Login(token: SecretHash("\($0)"), milliseconds: .max)
        }
        sessions.merge(flood, now: later)
        #expect(!sessions.remembers("t"))
        sessions.merge(stale.logins(now: later), now: later)
        #expect(sessions["t", now: later] == nil)
    }

    @Test(
        "disabling, deleting or banning a user ends their console login, even if they are also in the password file",
        arguments: [
            DirectoryChange.setDisabled(name: "ann", isDisabled: true), .deleteUser(name: "ann"),
            .addBan(kind: .user, value: "ann", seconds: nil, reason: nil),
        ]
    )
    func revocation(change: DirectoryChange) async throws {
        let hash = PasswordHash.make(password: "secret", iterations: 4096)
        let shared = SharedDirectory()
        func apply(_ change: DirectoryChange) throws {
            var generator = SystemRandomNumberGenerator()
            _ = try shared.update { try $0.apply(change, now: 1, using: &generator) }
        }
        try apply(.addUser(name: "ann", user: DirectoryUser(passwordHash: hash.description)))
        var access = ConsoleAccess(anonymous: .nobody)
        access.users = ConsoleUsers(permissions: [UserName("ann"): .operate], directory: shared, usesDirectory: true)
        let login = ConsoleLogin(user: "ann", password: "secret")
        let found = try #require(await login.check(access))
        access.sessions.open("t", found.owner, now: self.now)
        let head = HTTPRequestHead(version: .http1_1, method: .GET, uri: "/", headers: ["Authorization": "Bearer t"])
        let request = try #require(ConsoleRequest(head, from: nil))
        access.users.permissions[UserName("ann")] = .view
        #expect(try access.require(.view, request, now: self.now).permission == .view)

        access.users.passwords = try PasswordFile("").setting(user: "ann", hash: hash)
        try apply(change)
        #expect(throws: ConsoleProblem.self) { try access.require(.view, request, now: self.now) }
        #expect(access.users.account(of: "ann") == nil)
        access.endRevokedLogins()
        #expect(access.sessions["t", now: self.now] == nil)
    }
}
