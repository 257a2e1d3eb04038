import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Explained refusals")
struct RefusalTests {
    /// Refuses by user name, and gives an explanation to clients that send a password.
    private struct TestAuthenticator: Authenticator {
        func authenticate(_ request: AuthenticationRequest) async -> AuthenticationDecision {
            switch request.userName {
            case "moved": .refuse(.serverMoved)
            case "banned": .refuse(.banned)
            default: .pass
            }
        }

        func explanation(of reason: ReasonCode, for request: AuthenticationRequest) async -> RefusalExplanation? {
            guard let password = request.password else { return nil }
            let text = String(decoding: password, as: UTF8.self)
            return RefusalExplanation(
                text: "\(reason.rawValue) \(text)",
                server: text == "bad server" ? "\u{0}" : "b:1883"
            )
        }
    }

    private struct Example: Sendable {
        var user: String
        var password: String?
        var reason: ReasonCode
        var text: String?
        var server: String?
    }

    private func run(_ body: (TestBroker) async throws -> Void) async throws {
        try await TestFiles.run { files in
            let configuration = try BrokerConfiguration.access(passwords: files.writePasswords("alice")) {
                $0.access.authenticator = TestAuthenticator()
            }
            try await TestBroker.run(configuration, body)
        }
    }

    @Test("a refused MQTT 5 client gets the application's reason string and server reference in CONNACK")
    func explanation() async throws {
        let long = String(repeating: "x", count: 65_535)
        try await self.run { broker in
            for example in [
                Example(user: "moved", password: "p", reason: .serverMoved, text: "157 p", server: "b:1883"),
                Example(user: "moved", reason: .serverMoved),
                // A server reference is omitted, because only two other reason codes allow one.
                Example(user: "banned", password: "p", reason: .banned, text: "138 p"),
                // This client is refused by the password file.
                Example(user: "alice", password: "p", reason: .badUserNameOrPassword, text: "134 p"),
                // Values that are not valid MQTT strings are omitted.
                Example(user: "moved", password: long, reason: .serverMoved, server: "b:1883"),
                Example(user: "moved", password: "bad server", reason: .serverMoved, text: "157 bad server"),
                Example(user: "banned", password: "\u{0}", reason: .banned),
            ] {
                let (client, response) = try await broker.response(.credentials(example.user, example.password))
                #expect(response.reason == example.reason)
                #expect(response.properties.reasonString == example.text)
                #expect(response.properties.serverReference == example.server)
                try await client.expectClosed()
            }
            #expect(await broker.statistics.connectionsRefused == 7)
        }
    }

    @Test(
        "if a refusal's CONNACK is too large for the client, the reason string is dropped before the server reference"
    )
    func size() async throws {
        try await self.run { broker in
            for (size, text, server) in [
                (25, "157 p", "b:1883"), (15, nil, "b:1883"), (13, "157 p", nil), (5, nil, nil),
            ]
                as [(UInt32, String?, String?)]
            {
                var connect = Connect.credentials("moved", "p")
                connect.properties.maximumPacketSize = size
                let (_, response) = try await broker.response(connect)
                #expect(response.reason == .serverMoved)
                #expect(response.properties.reasonString == text)
                #expect(response.properties.serverReference == server)
            }
        }
    }

    @Test("a refused MQTT 3 client gets only a return code")
    func old() async throws {
        try await self.run { broker in
            try await broker.expectRefused(.credentials("moved", "p", .v311), .serverMoved)
        }
    }
}
