import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinAuth
@testable import DunlinFiles
@testable import LocalBroker

@Suite("Enforcing the ACL")
struct RuleTests {
    private static let rules = """
        topic read open/#
        topic write open/#
        user alice
        topic home/#
        topic deny home/safe/#
        user bob
        topic read home/#
        pattern write own/%c
        """

    private func run(_ rules: String = Self.rules, _ body: (TestBroker, TestFiles) async throws -> Void) async throws {
        try await TestFiles.run { files in
            let path = try files.write("rules", rules)
            let configuration = try BrokerConfiguration.access(
                passwords: files.writePasswords("alice", "bob"),
                rules: path
            ) {
                $0.listeners[0].anonymous = .everyone
            }
            try await TestBroker.run(configuration) { try await body($0, files) }
        }
    }

    @Test(
        "an unauthorized message is dropped and acknowledged, with an error code in MQTT 5",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func publish(version: ProtocolVersion) async throws {
        try await self.run { broker, _ in
            let bob = try await broker.user("bob")
            try await bob.subscribe("home/#")
            let alice = try await broker.user("alice", version)
            try await alice.send(.message("home/safe/key", "0"))
            try await alice.send(.message("home/safe/key", "1", .atLeastOnce, retain: true, id: 1))
            try await alice.expectDenied(.pubAck, 1)
            try await alice.send(.message("home/safe/key", "2", .exactlyOnce, id: 2))
            try await alice.expectDenied(.pubRec, 2)
            if version != .v5 {
                try await alice.send(.ack(Ack(.pubRel, packetID: 2)))
                try await alice.expect(.ack(Ack(.pubComp, packetID: 2)))
            }
            try await alice.publish("home/lamp", "on")
            try await bob.expectMessage("home/lamp", "on")
            #expect(await broker.statistics.publishesDenied == 3)
            #expect(await broker.statistics.protocolErrors == 0)
            let late = try await broker.user("bob", id: "late")
            try await late.subscribe("home/#")
            try await late.expectNothing()
        }
    }

    @Test("the packet identifier of a QoS 2 message that the ACL denies can be reused at once")
    func freeIdentifier() async throws {
        try await self.run { broker, _ in
            let alice = try await broker.user("alice")
            try await alice.send(.message("home/safe/key", "x", .exactlyOnce, id: 1))
            try await alice.expectDenied(.pubRec, 1)
            try await alice.send(.message("home/lamp", "x", .exactlyOnce, id: 1))
            try await alice.expect(.ack(Ack(.pubRec, packetID: 1)))
            try await alice.send(.ack(Ack(.pubRel, packetID: 1)))
            try await alice.expect(.ack(Ack(.pubComp, packetID: 1)))
        }
    }

    @Test(
        "an unauthorized filter in a SUBSCRIBE is refused without affecting the packet's other filters",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func subscribe(version: ProtocolVersion) async throws {
        try await self.run { broker, _ in
            let bob = try await broker.user("bob", version)
            let codes = try await bob.subscribe(
                Subscription(filter: "home/#", maximumQoS: .atLeastOnce),
                Subscription(filter: "office/#", maximumQoS: .atLeastOnce),
                Subscription(filter: "own/bob", maximumQoS: .atLeastOnce)
            )
            let refused: ReasonCode = version == .v5 ? .notAuthorized : .unspecifiedError
            #expect(codes == [.grantedQoS1, refused, refused])
            #expect(await broker.statistics.subscriptionsDenied == 2)
            let anonymous = try await broker.connect("x")
            try await anonymous.publish("open/a", "x")
            try await bob.expectNothing()
        }
    }

    @Test(
        "an anonymous client gets the permissions of an ACL file's pattern rules and of rules before any user line"
    )
    func anonymous() async throws {
        try await self.run { broker, _ in
            let client = try await broker.connect("x")
            #expect(try await client.subscribe("open/a") == [.grantedQoS1])
            #expect(try await client.subscribe("home/a") == [.notAuthorized])
            try await client.publish("own/x", "1")
            try await client.send(.message("own/y", "1", .atLeastOnce, id: 9))
            try await client.expectDenied(.pubAck, 9)
        }
    }

    @Test("a client whose user name is not authenticated does not get that user's ACL permissions")
    func unproven() async throws {
        try await TestFiles.run { files in
            let path = try files.write("rules", Self.rules)
            try await TestBroker.run(.access(rules: path)) { broker in
                let client = try await broker.response(.credentials("alice", "alicepw")).0
                #expect(try await client.subscribe("home/a") == [.notAuthorized])
                #expect(try await client.subscribe("open/a") == [.grantedQoS1])
            }
        }
    }

    @Test("a client connects without its will if that is not authorized", arguments: [ProtocolVersion.v311, .v5])
    func will(version: ProtocolVersion) async throws {
        try await self.run { broker, _ in
            var connect = Connect.credentials("alice", "alicepw", version)
            connect.will = Will(topic: "home/safe/will", payload: [])
            let (denied, accepted) = try await broker.response(connect)
            #expect(accepted.reason == .success)
            #expect(try await broker.connection(of: connect.clientIdentifier) { $0.will == nil } == true)
            try await denied.abort()
            connect.will = Will(topic: "home/will", payload: [1])
            let (client, response) = try await broker.response(connect)
            #expect(response.reason == .success)
            let bob = try await broker.user("bob")
            try await bob.subscribe("home/#")
            try await client.abort()
            try await bob.expectMessage("home/will", "\u{1}", .atMostOnce)
        }
    }

    @Test(
        "a bridge can connect without ACL permission for its $SYS state topic, but cannot publish its state there",
        arguments: [
            ("", false), ("pattern write $SYS/broker/connection/%c/state\n", true),
            ("pattern write $SYS/broker/connection/%c/state\npattern deny $SYS/broker/connection/+/state\n", false),
        ]
    )
    func connectionState(rule: String, isAllowed: Bool) async throws {
        let watched = "$SYS/broker/connection/#"
        try await self.run("topic readwrite t\nuser bob\ntopic read $SYS/#\n" + rule) { broker, _ in
            let state = "$SYS/broker/connection/host.plant/state"
            var connect = Connect.test("host.plant", .v311)
            connect.isBridge = true
            connect.will = Will(topic: state, payload: Array("0".utf8), qos: .atLeastOnce, retain: true)
            let (bridge, response) = try await broker.response(connect)
            #expect(response.reason == .success)
            try await bridge.publish(state, "1", retain: true)
            try await bridge.publish("t", "x")
            try await bridge.abort()
            #expect(try await eventually { broker.sessionCount == 0 })
            let bob = try await broker.user("bob")
            guard isAllowed else {
                #expect(broker.broker.retained.count == 0)
                return
            }
            try await bob.subscribe(watched)
            try await bob.expectMessage(state, "0", retain: true)
        }
    }

    // MARK: Sessions

    @Test(
        "neither another user nor an anonymous client can take over a user's session, on any shard",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func otherUser(version: ProtocolVersion) async throws {
        try await self.run { broker, _ in
            let alice = try await broker.user("alice", id: "c", isPersistent: true)
            try await alice.subscribe("home/lamp")
            // Make more attempts than there are shards, so that every shard handles one.
            for _ in 0..<4 {
                try await broker.expectRefused(.credentials("bob", "bobpw", id: "c", version), .notAuthorized)
                try await broker.expectRefused(.test("c", version), .notAuthorized)
            }
            try await alice.expectNothing()
            try await alice.disconnect()
            for _ in 0..<4 {
                try await broker.expectRefused(.credentials("bob", "bobpw", id: "c", version), .notAuthorized)
            }
            try await broker.user("alice").publish("home/lamp", "x")
            let back = try await broker.user("alice", id: "c", isPersistent: true)
            try await back.expectMessage("home/lamp", "x")
            try await back.disconnect(expiry: 0)
            #expect(
                try await eventually {
                    try await broker.response(.credentials("bob", "bobpw", id: "c")).1.reason == .success
                }
            )
        }
    }

    @Test("if a user connects with an anonymous client's ID, that client is disconnected and its session is discarded")
    func anonymousGivesWay() async throws {
        try await self.run("topic read open/#\nuser alice\ntopic readwrite open/#\n") { broker, _ in
            let anonymous = try await broker.connect("c", isPersistent: true)
            try await anonymous.subscribe("open/a")
            var connect = Connect.credentials("alice", "alicepw", id: "c")
            connect.cleanStart = false
            let (alice, response) = try await broker.connected(connect)
            #expect(!response.sessionPresent)
            try await anonymous.expectClosed(.sessionTakenOver)
            try await alice.publish("open/a", "x")
            try await alice.expectNothing()
        }
    }

    @Test("a shared subscription is suspended when a reloaded ACL no longer allows it")
    func sharedNumbers() async throws {
        try await self.run { broker, files in
            let bob = try await broker.user("bob")
            try await bob.subscribe("$share/g/home/lamp")
            try files.write("rules", Self.rules.replacing("topic read home/#", with: "topic read home/door"))
            await broker.broker.reload()
            let shard = broker.broker.shards[try #require(try await broker.shard(of: "bob"))]
            #expect(
                try await eventually {
                    try await shard.eventLoop.submit {
                        shard.value.sessions[ClientID(text: "bob")]?.state.occasional.suspendedShares.count
                    }.get() == 1
                }
            )
        }
    }

    @Test("a subscription that the ACL revoked while its client was offline delivers nothing after the reconnect")
    func comesBack() async throws {
        try await self.run { broker, files in
            let bob = try await broker.user("bob", isPersistent: true)
            try await bob.subscribe("home/lamp")
            try await bob.subscribe("home/door")
            try await bob.disconnect()
            try files.write("rules", Self.rules.replacing("topic read home/#", with: "topic read home/door"))
            await broker.broker.reload()
            let back = try await broker.user("bob", isPersistent: true)
            let alice = try await broker.user("alice")
            try await alice.publish("home/lamp", "x")
            try await alice.publish("home/door", "x")
            try await back.expectMessage("home/door", "x")
            try await back.expectNothing()
        }
    }

    // MARK: Reloading

    @Test("an ACL reload revokes and grants permissions of connected clients")
    func rulesChange() async throws {
        try await self.run { broker, files in
            let bob = try await broker.user("bob")
            try await bob.subscribe("home/lamp")
            try await bob.subscribe("home/door")
            let alice = try await broker.user("alice")
            try await alice.publish("home/lamp", "1")
            try await bob.expectMessage("home/lamp", "1")
            try files.write(
                "rules",
                Self.rules.replacing("topic read home/#", with: "topic read home/door\ntopic write new/#")
            )
            await broker.broker.reload()
            // Requesting statistics makes every shard process its mailbox.
            _ = await broker.statistics
            try await bob.publish("new/a", "x")
            try await alice.publish("home/lamp", "2")
            try await alice.publish("home/door", "2")
            try await bob.expectMessage("home/door", "2")
            try await bob.expectNothing()
            #expect(try await bob.subscribe("home/lamp") == [.notAuthorized])
        }
    }

    @Test("if an ACL reload denies a topic, a connected client can no longer publish to it, even through its will")
    func rulesTaken() async throws {
        try await self.run { broker, files in
            let bob = try await broker.user("bob")
            try await bob.subscribe("home/#")
            let alice = try await broker.user("alice", will: Will(topic: "home/lamp", payload: []))
            try await alice.publish("home/lamp", "1")
            try await bob.expectMessage("home/lamp", "1")
            try files.write("rules", Self.rules.replacing("home/safe/#", with: "home/lamp"))
            await broker.broker.reload()
            _ = await broker.statistics
            try await alice.send(.message("home/lamp", "2", .atLeastOnce, id: 77))
            try await alice.expectDenied(.pubAck, 77)
            try await alice.abort()
            #expect(try await eventually { try await broker.shard(of: "alice") == nil })
            try await bob.expectNothing()
        }
    }

    @Test("reloading an invalid file leaves the old ACL and passwords in force")
    func wrongReload() async throws {
        try await self.run { broker, files in
            let alice = try await broker.user("alice")
            try files.write("rules", "nonsense\n")
            try files.write("passwords", "nonsense\n")
            await broker.broker.reload()
            _ = await broker.statistics
            try await alice.publish("home/lamp", "x")
            try await broker.user("bob").disconnect()
        }
    }

    @Test("removing a user or changing its password disconnects only that user, with Not Authorized")
    func passwordsChange() async throws {
        try await self.run { broker, files in
            try files.writePasswords("alice", "bob", "carol")
            await broker.broker.reload()
            let carol = try await broker.user("carol")
            let alice = try await broker.user("alice")
            let bob = try await broker.user("bob", .v311)
            let anonymous = try await broker.connect("x")
            let file = try PasswordFile(FileContents.readText(files.directory + "passwords"))
            let changed = try file.setting(user: "alice", hash: TestFiles.hash("new"))
            try files.write("passwords", "\(try #require(changed.removing(user: "bob")))")
            await broker.broker.reload()
            try await alice.expectClosed(.notAuthorized)
            try await bob.expectClosed()
            try await carol.expectNothing()
            try await anonymous.expectNothing()
            try await broker.expectRefused(.credentials("alice", "alicepw"), .badUserNameOrPassword)
            #expect(try await broker.response(.credentials("alice", "new")).1.reason == .success)
            try await broker.expectRefused(.credentials("bob", "bobpw", id: "d"), .badUserNameOrPassword)
        }
    }
}
