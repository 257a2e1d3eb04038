import Logging
import Protocol
import ServiceLifecycle
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("A broker as a service")
struct ServiceTests {
    private struct Failure: Error {}

    private static func hasStopped(_ broker: Broker?) async -> Bool {
        guard let broker else { return false }
        do {
            try await broker.publish(Message("t", "x"))
            return false
        } catch {
            return error == .stopped
        }
    }

    @Test("cancelling the task that runs a broker stops the broker")
    func cancelled() async throws {
        let broker = try await Broker.start(configuration: .test())
        let task = Task { try await broker.run() }
        try await broker.publish(Message("t", "x", qos: .atLeastOnce))
        task.cancel()
        try await task.value
        #expect(await Self.hasStopped(broker))
    }

    @Test("a graceful shutdown of the service group stops the broker")
    func graceful() async throws {
        let broker = try await Broker.start(configuration: .test())
        let group = ServiceGroup(services: [broker], logger: BrokerConfiguration.test().logger)
        let task = Task { try await group.run() }
        try await broker.publish(Message("t", "x", qos: .atLeastOnce))
        await group.triggerGracefulShutdown()
        try await task.value
        #expect(await Self.hasStopped(broker))
    }

    @Test("withBroker leaves the broker stopped whether its closure returns, throws or is cancelled")
    func withBroker() async throws {
        let first = try await Broker.withBroker(.test()) { broker in
            #expect(await Self.hasStopped(broker) == false)
            return broker
        }
        #expect(await Self.hasStopped(first))
        let kept = Kept()
        do {
            try await Broker.withBroker(.test()) { broker -> Void in
                kept.broker = broker
                throw Failure()
            }
            Issue.record("the body's error is lost")
        } catch {
            #expect(error is Failure)
        }
        #expect(await Self.hasStopped(kept.broker))
        try await Broker.withBroker(.test()) { await $0.stop() }
        kept.broker = nil
        let task = Task {
            try await Broker.withBroker(.test()) { broker in
                let messages = try await broker.messages(matching: "#")
                kept.broker = broker
                for await _ in messages {}
            }
        }
        try await eventually("the body reads") { kept.broker != nil }
        task.cancel()
        try await task.value
        #expect(await Self.hasStopped(kept.broker))
    }

    private final class Kept: Sendable {
        private let state = Mutex<Broker?>(nil)

        var broker: Broker? {
            get { self.state.withLock { $0 } }
            set { self.state.withLock { $0 = newValue } }
        }
    }
}
