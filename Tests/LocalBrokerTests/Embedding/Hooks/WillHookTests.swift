import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Wills and the publish hook")
struct WillHookTests {
    @Sendable
    private static func decide(_ message: inout Message) throws -> PublishVerdict {
        switch message.topic {
        case "w/drop": return .drop
        case "w/refuse": return .refuse(.quotaExceeded)
        case "w/out": return .disconnect(.administrativeAction)
        case "w/error": throw HookError()
        case "w/wrong": message.topic = "#"
        case "w/change":
            message.topic = "changed"
            message.payload.writeString("!")
        default: break
        }
        return .accept
    }

    private static let forms: [PublishHook] = [
        PublishHook(topics: ["w/#"]) { message, _ in
            await Task.yield()
            return try WillHookTests.decide(&message)
        },
        .immediate(topics: ["w/#"]) { message, _ in try WillHookTests.decide(&message) },
    ]

    @Test(
        "the publish hook can change a client's will, or drop it so that it is never published",
        arguments: [0, 1]
    )
    func wills(form: Int) async throws {
        try await TestBroker.run(.hooked { $0.hooks.publish = Self.forms[form] }) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#")
            for topic in ["w/drop", "w/change", "w/a", "other"] {
                let client = try await broker.connect("c", will: Will(topic: topic, payload: Array("x".utf8)))
                try await client.abort()
                try await eventually("the client is gone") { broker.sessionCount == 1 }
                try await broker.settle()
            }
            try await subscriber.expectMessage("changed", "x!", .atMostOnce)
            try await subscriber.expectMessage("w/a", "x", .atMostOnce)
            try await subscriber.expectMessage("other", "x", .atMostOnce)
            try await subscriber.expectNothing()
        }
    }

    @Test(
        "a client's connection is refused if the publish hook refuses the client's will or throws",
        arguments: [0, 1]
    )
    func refused(form: Int) async throws {
        try await TestBroker.run(.hooked { $0.hooks.publish = Self.forms[form] }) { broker in
            let cases: [(String, ReasonCode)] = [
                ("w/refuse", .quotaExceeded), ("w/out", .notAuthorized), ("w/error", .implementationSpecificError),
                ("w/wrong", .topicNameInvalid),
            ]
            for (topic, reason) in cases {
                let will = Will(topic: topic, payload: [])
                try await broker.expectRefused(.test("c", will: will), reason)
                try await broker.expectRefused(.test("c", .v311, will: will), reason)
            }
        }
    }

    @Test("a message that the authorizer denies never reaches the publish hook")
    func authorizerFirst() async throws {
        struct TestAuthorizer: Authorizer {
            func authorize(_ request: AuthorizationRequest) async -> AuthorizationDecision {
                request.topic.hasSuffix("a") ? .allow : .deny
            }
        }
        let record = HookRecord()
        let hook = PublishHook { message, _ in
            record.add(message.topic)
            return .accept
        }
        let configuration = BrokerConfiguration.hooked {
            $0.hooks.publish = hook
            $0.access.authorizer = TestAuthorizer()
        }
        try await TestBroker.run(configuration) { broker in
            try await broker.connect("denied", will: Will(topic: "b", payload: [])).abort()
            let client = try await broker.connect("c", will: Will(topic: "will/a", payload: []))
            try await client.send(
                .message("b", "x", .atLeastOnce, id: 1),
                .message("a", "x", .atLeastOnce, id: 2),
                .message("b", "x", .atLeastOnce, id: 3),
                .message("c/a", "x", .atLeastOnce, id: 4)
            )
            try await client.expectAck(.pubAck, 1, .notAuthorized)
            try await client.expectAck(.pubAck, 2)
            try await client.expectAck(.pubAck, 3, .notAuthorized)
            try await client.expectAck(.pubAck, 4)
            #expect(record.all == ["will/a", "a", "c/a"])
        }
    }
}
