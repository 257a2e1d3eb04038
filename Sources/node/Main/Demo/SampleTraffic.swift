import DunlinClient
import Logging
import Protocol
import Synchronization

/// A publisher and a subscriber with a persistent session, which exchange numbered messages through the demo's nodes.
final class SampleTraffic: Sendable {
    private struct State {
        var tally: DeliveryTally = DeliveryTally()
        var isOn: Bool = false
        /// Why the clients have stopped for good.
        var failure: String?
        var task: Task<Void, Never>?
    }

    static let topic: String = "demo/counter"
    private static let interval: Swift.Duration = .milliseconds(20)

    private let state: Mutex<State> = Mutex(State())

    /// Connects the clients. Publishing begins with `toggle`.
    init(servers: [String]) {
        let task = Task {
            do {
                try await self.run(servers.map { try ServerAddress($0) })
            } catch {
                self.state.withLock { $0.failure = "traffic stopped: \(error)" }
            }
        }
        self.state.withLock { $0.task = task }
    }

    var summary: String {
        self.state.withLock {
            $0.failure ?? "acknowledged \($0.tally.acknowledged), received \($0.tally.received), lost \($0.tally.lost)"
        }
    }

    /// Starts or pauses publishing, and returns whether it is now on.
    func toggle() -> Bool {
        self.state.withLock { state in
            state.isOn.toggle()
            return state.isOn
        }
    }

    func stop() {
        self.state.withLock(\.task)?.cancel()
    }

    private func run(_ servers: [ServerAddress]) async throws {
        try await MQTTClient.withClient(Self.configuration("demo-subscriber", servers)) { subscriber in
            try await subscriber.subscribe(to: Subscription(filter: Self.topic, maximumQoS: .atLeastOnce)) { messages in
                try await withThrowingTaskGroup(of: Void.self) { group in
                    group.addTask { try await self.publish(to: servers) }
                    group.addTask {
                        for try await message in messages {
                            guard let number = Int(message.text) else { continue }
                            self.state.withLock { $0.tally.onReceived(number) }
                        }
                    }
                    try await group.next()
                    group.cancelAll()
                }
            }
        }
    }

    private func publish(to servers: [ServerAddress]) async throws {
        try await MQTTClient.withClient(Self.configuration("demo-publisher", servers)) { publisher in
            while true {
                try await Task.sleep(for: Self.interval)
                guard let number = self.state.withLock({ $0.isOn ? $0.tally.acknowledged + 1 : nil }) else { continue }
                // A message that a node refuses is sent again with the same number.
                let result = try? await publisher.publish(Message(Self.topic, "\(number)", qos: .atLeastOnce))
                if result != nil { self.state.withLock { $0.tally.onAcknowledged() } }
            }
        }
    }

    private static func configuration(_ clientID: String, _ servers: [ServerAddress]) -> MQTTClientConfiguration {
        var configuration = MQTTClientConfiguration(servers: servers, clientID: clientID)
        configuration.session = .persistent(expiry: nil)
        configuration.reconnect.longestPause = .seconds(1)
        // Log lines would break up the terminal's status line.
        configuration.logger = Logger(label: clientID) { _ in SwiftLogNoOpLogHandler() }
        return configuration
    }
}
