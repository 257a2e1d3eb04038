import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinAuth
@testable import LocalBroker

extension TestBroker {
    /// Applies the changes together, as an exchange with a peer does.
    fileprivate func change(_ changes: DirectoryChange..., at now: UInt64 = BrokerShared.wallClock()) async throws {
        var generator = SystemRandomNumberGenerator()
        var keys: [DirectoryKey] = []
        for change in changes {
            keys += try self.broker.directory.update { try $0.apply(change, now: Int64(now), using: &generator) }
        }
        await self.broker.directoryDidChange(keys)
    }

    fileprivate func code(_ user: String?, _ password: String?, id: String) async throws -> ReasonCode {
        try await self.response(.credentials(user, password, id: id)).1.reason
    }
}

extension TestClient {
    fileprivate func expectRevoked() async throws {
        guard case .disconnect(let packet)? = try await self.next() else { throw Failure.closed }
        #expect(packet.reason == .notAuthorized)
    }

    fileprivate func expectCannotPublish(_ topic: String) async throws {
        try await self.send(.message(topic, "x", .atLeastOnce, id: 77))
        try await self.expectDenied(.pubAck, 77)
    }
}

extension DirectoryChange {
    fileprivate static func user(_ name: String, roles: [String] = ["home"], id: String? = nil) -> Self {
        let hash = TestFiles.hash("\(name)pw").description
        return .addUser(name: name, user: DirectoryUser(passwordHash: hash, roles: roles, clientID: id))
    }

    fileprivate static func role(_ name: String, _ filters: String..., deny: [String] = []) -> Self {
        .setRole(name: name, role: DirectoryRole(read: filters, write: filters, deny: deny))
    }

    fileprivate static func ban(_ kind: BanKind, _ value: String, seconds: Int? = nil) -> Self {
        .addBan(kind: kind, value: value, seconds: seconds, reason: nil)
    }

    fileprivate static func password(_ name: String, _ password: String) -> Self {
        .setPassword(name: name, hash: TestFiles.hash(password).description)
    }
}

@Suite("Enforcing the directory")
struct DirectoryAccessTests {
    /// Accepts the password "badge" as alice, with a grant.
    private struct Badge: Authenticator {
        func authenticate(_ request: AuthenticationRequest) async -> AuthenticationDecision {
            guard request.password == Array("badge".utf8) else { return .pass }
            return .accept(AcceptedClient(userName: "alice", grant: TopicGrant(publish: ["door", "home/safe"])))
        }
    }

    private struct OpenService: AuthenticationService {
        func logIn(_ request: AuthenticationRequest) async -> ServiceLogin {
            .accepted(AcceptedClient(userName: request.userName), topics: nil)
        }
    }

    private func run(
        with configure: (inout BrokerConfiguration, TestFiles) throws -> Void = { _, _ in },
        test: (TestBroker) async throws -> Void
    ) async throws {
        try await TestFiles.run { files in
            var configuration = BrokerConfiguration.test { $0.access.usesDirectory = true }
            try configure(&configuration, files)
            try await TestBroker.run(configuration) { broker in
                try await broker.change(
                    .role("home", "home/#", "own/%u", deny: ["home/safe"]),
                    .user("alice"),
                    .user("bob")
                )
                try await test(broker)
            }
        }
    }

    @Test("a directory user must log in with the right password and, if bound to a client ID, with that ID")
    func logins() async throws {
        try await self.run { broker in
            try await broker.change(.user("bound", id: "one"), .addUser(name: "none", user: DirectoryUser()))
            #expect(try await broker.code("bound", "boundpw", id: "one") == .success)
            for (user, password) in [("bound", "boundpw"), ("alice", "boundpw"), ("eve", "x"), ("none", "")] {
                try await broker.expectRefused(.credentials(user, password), .badUserNameOrPassword)
            }
            try await broker.expectRefused(.credentials(nil, nil), .notAuthorized)
            #expect(!broker.broker.isOpenToLocalUsers)
        }
    }

    @Test(
        "revoking a directory user's access disconnects its client, and its cached password stops working",
        arguments: [
            DirectoryChange.deleteUser(name: "alice"), .setDisabled(name: "alice", isDisabled: true),
            .password("alice", "new"), .ban(.user, "alice"), .ban(.client, "c"),
            .updateUser(name: "alice", update: DirectoryUserUpdate(clientID: .set("other"))),
        ]
    )
    func revocation(change: DirectoryChange) async throws {
        try await self.run { broker in
            let alice = try await broker.user("alice", id: "c")
            let bob = try await broker.user("bob")
            try await broker.change(change)
            try await alice.expectRevoked()
            for version in [ProtocolVersion.v5, .v311] {
                let reason: ReasonCode = change.isBan ? .banned : .badUserNameOrPassword
                try await broker.expectRefused(.credentials("alice", "alicepw", version), reason)
            }
            try await bob.publish("home/lamp", "on")
        }
    }

    @Test("an address ban disconnects and refuses anonymous clients until it expires or is deleted")
    func addressBan() async throws {
        try await TestBroker.run(.test()) { broker in
            try await broker.change(.ban(.address, "127.0.0.1", seconds: 1), .ban(.address, "10.0.0.0/8"), at: 1000)
            let client = try await broker.connect("a")
            try await broker.change(.ban(.address, "127.0.0.0/8"))
            try await client.expectRevoked()
            try await broker.expectRefused(.test("b"), .banned)
            try await broker.change(.deleteBan(kind: .address, value: "127.0.0.0/8"))
            #expect(try await broker.code(nil, nil, id: "b") == .success)
        }
    }

    @Test("a login is decided by the first credential source that knows the user, and later sources are not tried")
    func order() async throws {
        try await self.run { configuration, files in
            let hash = TestFiles.hash("file")
            configuration.access.passwordFile = try files.write("passwords", "alice:\(hash)\ncarol:\(hash)\nlocked:!\n")
            configuration.access.service = OpenService()
        } test: { broker in
            try await broker.expectRefused(.credentials("alice", "file"), .badUserNameOrPassword)
            try await broker.change(.deleteUser(name: "alice"))
            for (user, password) in [("alice", "file"), ("carol", "x"), ("locked", "x")] {
                try await broker.expectRefused(.credentials(user, password), .badUserNameOrPassword)
            }
            for name in ["carol", "dave"] {
                let (client, _) = try await broker.connected(.credentials(name, "file", id: name))
                if name == "dave" {
                    try await client.publish("anything", "x")
                } else {
                    try await client.expectCannotPublish("anything")
                }
                try await client.expectCannotPublish("$CONTROL/dynamic-security/v1")
                try await broker.change(.user(name))
                try await client.expectRevoked()
            }
        }
    }

    @Test(
        "the user directory's deny rules, bans and disabled flag apply to the user name that an authenticator returns"
    )
    func authenticatedName() async throws {
        try await self.run { configuration, _ in
            configuration.access.authenticator = Badge()
        } test: { broker in
            let (client, _) = try await broker.connected(.credentials("x", "badge"))
            try await broker.change(.password("alice", "new"))
            try await client.publish("door", "open")
            try await client.expectCannotPublish("home/safe")
            try await client.expectCannotPublish("home/lamp")
            try await broker.change(.setDisabled(name: "alice", isDisabled: true))
            try await client.expectRevoked()
            try await broker.expectRefused(.credentials("x", "badge"), .badUserNameOrPassword)
            try await broker.change(.ban(.user, "alice"))
            try await broker.expectRefused(.credentials("x", "badge"), .banned)
        }
    }

    @Test("a client gets the permissions of both its roles and the ACL file, and a denial in either wins")
    func rolesAndFile() async throws {
        try await self.run { configuration, files in
            configuration.access.aclFile = try files.write("acl", "user alice\ntopic +/safe\ntopic deny home/cellar\n")
        } test: { broker in
            let alice = try await broker.user("alice")
            for topic in ["home/lamp", "own/alice", "bank/safe"] { try await alice.publish(topic, "x") }
            for topic in ["home/safe", "home/cellar", "own/bob"] { try await alice.expectCannotPublish(topic) }
            try await broker.change(.user("#"))
            try await broker.user("#").expectCannotPublish("own/alice")
        }
    }

    @Test("a change to the anonymous role applies to anonymous clients that are already connected")
    func anonymous() async throws {
        try await self.run { configuration, _ in
            configuration.listeners[0].anonymous = .everyone
        } test: { broker in
            let client = try await broker.connect("a")
            try await client.expectCannotPublish("home/a")
            try await broker.change(.role("anonymous", "home/#"))
            try await client.publish("home/a", "x")
            #expect(try await client.subscribe("home/b") == [.grantedQoS1])
            try await broker.change(.deleteRole(name: "anonymous"))
            try await broker.user("bob").publish("home/b", "x")
            try await client.expectCannotPublish("home/a")
            try await client.expectNothing()
        }
    }

    @Test(
        "deleting a user ends their sessions and publishes their wills, even if the user is re-created at once",
        arguments: [false, true]
    )
    func deletion(isAddedAgain: Bool) async throws {
        try await self.run { broker in
            let bob = try await broker.user("bob")
            try await bob.subscribe("home/will")
            try await broker.user("alice", id: "offline", isPersistent: true).disconnect()
            try await broker.waitUntilOffline("offline")
            let alice = try await broker.user("alice", isPersistent: true, will: Will(topic: "home/will", payload: []))
            try await broker.change(.deleteUser(name: "alice"), .user(isAddedAgain ? "alice" : "carol"))
            try await alice.expectRevoked()
            #expect(try await eventually { broker.sessionCount == 1 })
            try await bob.expectMessage("home/will", "", .atMostOnce)
            guard isAddedAgain else { return }
            let recreated = try await broker.user("alice")
            try await broker.change(.role("more", "more"), .grant(name: "alice", role: "more"))
            try await recreated.publish("more", "x")
        }
    }

    @Test("a session migrates only if both nodes agree on when its user was last deleted", arguments: [-1, 0, 1])
    func claimAfterDeletion(difference: Int64) async throws {
        try await self.run { test in
            try await test.change(.deleteUser(name: "alice"), .user("alice"), at: 1000)
            try await test.user("alice", id: "c", isPersistent: true).disconnect()
            try await test.waitUntilOffline("c")
            let broker = test.broker
            let outcome = broker.linkLoop.makePromise(of: String.self)
            broker.linkLoop.execute {
                broker.fence(
                    clientID: "c",
                    userName: "alice",
                    deletionStamp: 1000 + difference,
                    discards: false,
                    by: "other"
                ) {
                    guard case .held(let session) = $0 else { return outcome.succeed("\($0)") }
                    session.leave(keepsRoutes: false)
                    outcome.succeed("held")
                }
            }
            #expect(
                try await outcome.futureResult.get() == [-1: "notAuthorized", 0: "held", 1: "claiming"][difference]
            )
        }
    }

    @Test("a disabled user's session keeps queueing the messages that the user's roles allow it to read")
    func disabledSession() async throws {
        try await self.run { broker in
            let alice = try await broker.user("alice", isPersistent: true)
            try await alice.subscribe("#")
            try await broker.change(.setDisabled(name: "alice", isDisabled: true))
            let bob = try await broker.user("bob")
            try await bob.publish("own/bob", "private")
            try await bob.publish("home/lamp", "on")
            try await broker.settle()
            try await broker.change(.setDisabled(name: "alice", isDisabled: false))
            try await broker.user("alice", isPersistent: true).expectMessage("home/lamp", "on")
        }
    }

    @Test("with checksRetainedSource, a retained message is withheld once its publisher loses permission for the topic")
    func retainedSource() async throws {
        try await self.run { configuration, _ in
            configuration.access.checksRetainedSource = true
            configuration.listeners[0].aclFile = .off
        } test: { broker in
            try await broker.user("alice").publish("home/lamp", "on", retain: true)
            try await broker.change(.revoke(name: "alice", role: "home"))
            let bob = try await broker.user("bob")
            try await bob.subscribe("home/lamp")
            try await bob.expectNothing()
        }
    }

    @Test("a directory user logs in with SCRAM unless it is disabled during the exchange", arguments: [false, true])
    func scram(isDisabled: Bool) async throws {
        try await self.run { broker in
            let scram = SCRAMClient(user: "alice", password: "alicepw")
            var connect = Connect.test("c")
            connect.properties.authenticationMethod = SCRAMServer.method
            connect.properties.authenticationData = scram.first
            let client = try await broker.client()
            try await client.send(.connect(connect))
            guard case .auth(var auth)? = try await client.next() else { throw TestClient.Failure.closed }
            try await broker.change(.setDisabled(name: "alice", isDisabled: isDisabled))
            auth.properties.authenticationData = try scram.final(auth.properties.authenticationData ?? []).0
            try await client.send(.auth(auth))
            guard case .connAck(let response)? = try await client.next() else { throw TestClient.Failure.closed }
            #expect(response.reason == (isDisabled ? .badUserNameOrPassword : .success))
        }
    }

    @Test("a client that re-authenticates keeps its roles, and is still disconnected when its password changes")
    func reauthentication() async throws {
        try await self.run { broker in
            let scram = SCRAMClient(user: "alice", password: "alicepw")
            var connect = Connect.test("c")
            connect.properties.authenticationMethod = SCRAMServer.method
            connect.properties.authenticationData = scram.first
            var again = Auth(reason: .reAuthenticate)
            again.properties.authenticationMethod = SCRAMServer.method
            again.properties.authenticationData = scram.first
            let client = try await broker.client()
            for first in [Packet.connect(connect), .auth(again)] {
                try await client.send(first)
                guard case .auth(var auth)? = try await client.next() else { throw TestClient.Failure.closed }
                auth.properties.authenticationData = try scram.final(auth.properties.authenticationData ?? []).0
                try await client.send(.auth(auth))
                switch try await client.next() {
                case .connAck(let response)?: #expect(response.reason == .success)
                case .auth(let response)?: #expect(response.reason == .success)
                default: throw TestClient.Failure.closed
                }
                try await client.publish("home/lamp", "on")
                try await client.expectCannotPublish("home/safe")
            }
            try await broker.change(.password("alice", "new"))
            try await client.expectRevoked()
        }
    }

    @Test("a user whose new role has not yet reached the node is refused as busy, and their session loses no messages")
    func missingRole() async throws {
        try await self.run { broker in
            let alice = try await broker.user("alice", isPersistent: true)
            try await alice.subscribe("home/lamp")
            var peer = broker.broker.directory.read { $0 }
            var generator = SystemRandomNumberGenerator()
            for change in [DirectoryChange.role("late", deny: ["door"]), .grant(name: "alice", role: "late")] {
                _ = try peer.apply(change, now: 1, using: &generator)
            }
            let user = try #require(peer.record(for: .user("alice")))
            let role = try #require(peer.record(for: .role("late")))
            await broker.broker.directoryDidChange(broker.broker.directory.update { $0.merge([user]) })
            guard case .disconnect(let packet)? = try await alice.next() else { throw TestClient.Failure.closed }
            #expect(packet.reason == .serverBusy)
            #expect(try await broker.code("alice", "alicepw", id: "other") == .serverBusy)
            let grant = TopicGrant(publish: ["door"])
            let rules = broker.broker.shared.access.rules(clientID: "c", userName: "alice", grant: grant, acl: .off)
            #expect(rules == TopicRules())
            try await broker.user("bob").publish("home/lamp", "on")
            try await broker.settle()
            await broker.broker.directoryDidChange(broker.broker.directory.update { $0.merge([role]) })
            try await broker.user("alice", isPersistent: true).expectMessage("home/lamp", "on")
        }
    }

    @Test("a promoted replica enforces the roles and user deletions in its host node's user directory")
    func promotedReplica() async throws {
        try await self.run { broker in
            try await broker.change(.user("carol"), .deleteUser(name: "carol"), .user("carol"))
            try await broker.change(.deleteUser(name: "alice"))
            let access = try #require(OfflineAccess(broker.broker.shared.access, isPromoted: true))
            try await broker.change(.user("alice"), .deleteUser(name: "bob"), .user("bob"))
            let names: [String] = ["alice", "bob", "carol", "stranger"]
            #expect(names.filter { access.isDeleted(UserName($0)) } == ["alice", "bob"])
            let topics: [String] = ["home/lamp", "home/safe", "other"]
            for (name, expected) in [("carol", ["home/lamp"]), ("stranger", topics)] {
                let owner = OfflineAccess.Owner(clientID: ClientID(text: "c"), userName: UserName(name))
                #expect(topics.filter { access.allowsWill(to: Array($0.utf8), of: owner) } == expected)
            }
        }
    }

    @Test("a node that receives the user directory does not treat a deleted and re-created user as deleted")
    func joining() async throws {
        try await self.run { broker in
            try await broker.change(.deleteUser(name: "alice"), .user("alice"), .deleteUser(name: "bob"))
            let other = DirectoryAccess(hasUsers: true, key: [1])
            let directory = broker.broker.directory.read { $0 }
            other.contents.update { $0 = directory }
            #expect(other.onChanged([DirectoryKey.user("alice"), .user("bob")]).deletedUsers == [UserName("bob")])
            let decoy = other.scramDecoy(for: "eve")
            #expect(decoy.iterations == 4096)
            #expect(decoy.salt == broker.broker.shared.access.scramVerifier(for: "eve", passwords: .inherited).salt)
            #expect(decoy.salt != other.scramDecoy(for: "mallory").salt)
        }
    }
}
