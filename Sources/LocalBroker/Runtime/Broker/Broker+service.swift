public import ServiceLifecycle

extension Broker: Service {
    /// Runs until the task is cancelled or the service group shuts down, then stops the broker.
    ///
    /// The broker accepts clients as soon as it is started, even before this call.
    public func run() async throws {
        // This throws if the task is cancelled, which also stops the broker.
        try? await gracefulShutdown()
        await self.stop()
    }

    /// Runs a broker for the duration of a closure. The broker stops even if the closure throws or is cancelled.
    ///
    /// ```swift
    /// try await Broker.withBroker(BrokerConfiguration()) { broker in
    ///     for await message in try await broker.messages(matching: "plant/#") { print(message.topic, message.text) }
    /// }
    /// ```
    ///
    /// - Returns: The result of the closure.
    /// - Throws: ``BrokerError`` if the broker cannot start, or any error that the closure throws.
    public static func withBroker<Result>(
        _ configuration: BrokerConfiguration,
        _ body: (Broker) async throws -> Result
    ) async throws -> Result {
        let broker = try await Self.start(configuration: configuration)
        do {
            let result = try await body(broker)
            await broker.stop()
            return result
        } catch {
            await broker.stop()
            throw error
        }
    }
}
