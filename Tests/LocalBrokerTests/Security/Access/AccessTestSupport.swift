import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import DunlinAuth
@testable import LocalBroker

extension TestFiles {
    /// Writes a password file in which each user's password is its name followed by "pw".
    @discardableResult
    func writePasswords(_ users: String...) throws -> String {
        try self.write("passwords", users.map { "\($0):\(Self.hash("\($0)pw"))\n" }.joined())
    }

    static func hash(_ password: String) -> PasswordHash { PasswordHash.make(password: password, iterations: 4096) }
}

/// A clock that lets a test choose when access decisions time out.
final class DecisionClock: Sendable {
    private struct Wait {
        var loop: any EventLoop
        var time: TimeAmount
        var onOver: @Sendable () -> Void
    }

    private let waits = Mutex<[Wait]>([])

    var timer: DecisionTimer {
        DecisionTimer { loop, time, onOver in
            self.waits.withLock { $0.append(Wait(loop: loop, time: time, onOver: onOver)) }
            // The caller needs a task that it can cancel.
            return loop.scheduleTask(in: .hours(1)) {}
        }
    }

    /// The number of timers started so far, including those of completed decisions.
    var count: Int { self.waits.withLock { $0.count } }

    /// Fires every timer started so far.
    ///
    /// - Parameter isDone: checked on each timer's loop just before it fires.
    /// - Returns: the timeout of each timer.
    func end(unless isDone: @escaping @Sendable () -> Bool = { false }) -> [TimeAmount] {
        self.waits.withLock { waits in
            for wait in waits { wait.loop.execute { if !isDone() { wait.onOver() } } }
            return waits.map(\.time)
        }
    }
}

extension BrokerConfiguration {
    /// Returns a test configuration that uses these password and ACL files.
    static func access(
        passwords: String? = nil,
        rules: String? = nil,
        _ configure: (inout BrokerConfiguration) -> Void = { _ in }
    ) -> BrokerConfiguration {
        .test { configuration in
            configuration.access.passwordFile = passwords
            configuration.access.aclFile = rules
            configure(&configuration)
        }
    }
}

extension TestBroker {
    /// Sends a CONNECT and returns the client with its CONNACK.
    func response(_ connect: Connect) async throws -> (TestClient, ConnAck) {
        let client = try await self.client(connect.version)
        try await client.send(.connect(connect))
        guard case .connAck(let response) = try await client.next() else { throw TestClient.Failure.closed }
        return (client, response)
    }

    /// Connects as a user whose password is its name followed by "pw".
    func user(
        _ name: String,
        id: String? = nil,
        _ version: ProtocolVersion = .v5,
        isPersistent: Bool = false,
        will: Will? = nil
    ) async throws -> TestClient {
        var connect = Connect.test(id ?? name, version, isPersistent: isPersistent, will: will)
        connect.userName = name
        connect.password = Array("\(name)pw".utf8)
        return try await self.connected(connect).0
    }

    /// Expects the CONNECT to be refused with this reason and the connection to be closed.
    func expectRefused(
        _ connect: Connect,
        _ reason: ReasonCode,
        sourceLocation: SourceLocation = #_sourceLocation
    ) async throws {
        let (client, response) = try await self.response(connect)
        let expected = connect.version == .v5 ? reason : ReasonCode(connectReturnCode: reason.connectReturnCode)
        #expect(response.reason == expected, sourceLocation: sourceLocation)
        #expect(!response.sessionPresent, sourceLocation: sourceLocation)
        try await client.expectClosed(sourceLocation: sourceLocation)
    }
}

extension TestClient {
    /// Expects a successful CONNACK.
    func expectAccepted(sourceLocation: SourceLocation = #_sourceLocation) async throws {
        guard case .connAck(let response) = try await self.next() else { throw Failure.closed }
        #expect(response.reason == .success, sourceLocation: sourceLocation)
    }

    /// Expects the acknowledgement of a denied message: "not authorized" in MQTT 5, and an ordinary one in MQTT 3.
    func expectDenied(
        _ kind: AckKind,
        _ packetID: UInt16,
        sourceLocation: SourceLocation = #_sourceLocation
    ) async throws {
        // The reason string is meant for humans, so it is not compared.
        guard case .ack(let ack)? = try await self.next() else { throw Failure.closed }
        let reason: ReasonCode = self.version == .v5 ? .notAuthorized : .success
        #expect(
            ack.kind == kind && ack.packetID == packetID && ack.reason == reason,
            sourceLocation: sourceLocation
        )
    }
}

extension Connect {
    static func credentials(
        _ user: String?,
        _ password: String?,
        id: String = "c",
        _ version: ProtocolVersion = .v5
    ) -> Connect {
        var connect = Connect.test(id, version)
        connect.userName = user
        connect.password = password.map { Array($0.utf8) }
        return connect
    }
}
