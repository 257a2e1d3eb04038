import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

/// Records the calls of a hook, in order.
final class HookRecord: Sendable {
    private let texts = Mutex<[String]>([])

    var all: [String] { self.texts.withLock { $0 } }

    func add(_ text: String) { self.texts.withLock { $0.append(text) } }
}

/// A gate at which hooks wait until the test opens it.
final class HookGate: Sendable {
    private struct State {
        var isOpen = false
        var waiters: [CheckedContinuation<Void, Never>] = []
    }

    private let state = Mutex(State())

    /// The number of blocked hooks.
    var count: Int { self.state.withLock { $0.waiters.count } }

    func wait() async {
        await withCheckedContinuation { waiter in
            let isOpen = self.state.withLock { state in
                if !state.isOpen { state.waiters.append(waiter) }
                return state.isOpen
            }
            if isOpen { waiter.resume() }
        }
    }

    /// Releases the blocked hooks, and lets later ones pass.
    func open() {
        let waiters = self.state.withLock { state in
            state.isOpen = true
            defer { state.waiters = [] }
            return state.waiters
        }
        for waiter in waiters { waiter.resume() }
    }
}

struct HookError: Error {}

extension BrokerConfiguration {
    /// A test configuration in which hooks do not time out.
    static func hooked(_ configure: (inout BrokerConfiguration) -> Void) -> BrokerConfiguration {
        .test { configuration in
            configuration.hooks.timeout = .seconds(1000)
            configure(&configuration)
        }
    }
}

extension TestBroker {
    /// How often a hook failed to return a decision.
    var hookFailures: UInt64 { self.broker.shared.access.checks.hooks.failureCount }
}

extension TestClient {
    /// Expects this acknowledgement as the next packet, ignoring its reason string.
    func expectAck(
        _ kind: AckKind,
        _ packetID: UInt16,
        _ reason: ReasonCode = .success,
        sourceLocation: SourceLocation = #_sourceLocation
    ) async throws {
        guard case .ack(let ack)? = try await self.next() else { throw Failure.closed }
        #expect(
            ack.kind == kind && ack.packetID == packetID && ack.reason == reason,
            "\(ack)",
            sourceLocation: sourceLocation
        )
    }

    func unsubscribe(_ filters: String...) async throws -> [ReasonCode] {
        let id = self.nextPacketID()
        try await self.send(.unsubscribe(Unsubscribe(packetID: id, filters: filters)))
        guard case .unsubAck(let response) = try await self.next(), response.packetID == id else {
            throw Failure.closed
        }
        return response.reasons
    }
}
