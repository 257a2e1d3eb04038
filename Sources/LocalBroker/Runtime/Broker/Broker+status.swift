import NIOCore
import Support
import Synchronization

/// The version of this broker.
public enum BrokerVersion {
    /// Major, minor and patch.
    public static let current = "0.8.0"
}

extension Broker {
    /// Returns the broker's statistics. Takes time in proportion to the sessions, but blocks no event loop.
    ///
    /// - Throws: an error if the broker has been stopped.
    public func status() async throws -> BrokerStatus {
        guard !self.shared.requests.isClosed else { throw BrokerStopped() }
        return try await Self.status(shards: self.shards, shared: self.shared, on: self.linkLoop).get()
    }

    /// The state of the storage; nil if nothing outlives the process.
    package var storageStatus: StorageStatus? {
        self.shared.configuration.showsStorage ? self.storage?.host.status : nil
    }

    /// Adds statistics from outside the broker to the topics under `$SYS/broker`. Must be called before
    /// `acceptClients`. The names must be few and constant.
    package func addSystemTopicValues(_ values: @escaping @Sendable () async -> [(name: String, value: Int)]) {
        self.addSystemTopics { await values().map { ($0.name, "\($0.value)") } }
    }

    /// Like `addSystemTopicValues`, for text values.
    package func addSystemTopics(_ topics: @escaping @Sendable () async -> [(name: String, value: String)]) {
        self.shared.systemTopics.withLock { $0.append(topics) }
    }

    /// Publishes the `$SYS` topics immediately, so that the first client finds them, and then at every interval.
    func publishStatus() async throws {
        let (shards, shared) = (self.shards, self.shared)
        let interval = shared.configuration.systemInterval.settingSeconds
        guard interval > 0, let first = shards.first else { return }
        let loop = first.eventLoop
        let publisher = try await loop.submit {
            NIOLoopBound(SystemTopicPublisher(shard: first.value), eventLoop: loop)
        }.get()
        let recorder: StatusRecorder = self.statusRecorder
        let publish: @Sendable () -> EventLoopFuture<Void> = {
            Self.status(shards: shards, shared: shared, on: loop)
                .and(Self.otherTopics(shared, on: loop))
                .map { status, topics in
                    recorder.record(status)
                    publisher.value.publish(status, topics)
                }
        }
        try await publish().get()
        self.periodicWork.add(every: .seconds(interval)) {
            // The broker waits for this work before it stops, so the event loops still exist.
            try? await publish().get()
        }
    }

    private static func otherTopics(
        _ shared: BrokerShared,
        on loop: any EventLoop
    ) -> EventLoopFuture<[(name: String, value: String)]> {
        let sources = shared.systemTopics.withLock { $0 }
        guard !sources.isEmpty else { return loop.makeSucceededFuture([]) }
        return loop.makeFutureWithTask {
            var topics: [(name: String, value: String)] = []
            for source in sources { topics += await source() }
            return topics
        }
    }

    private static func status(
        shards: [NIOLoopBound<Shard>],
        shared: BrokerShared,
        on loop: any EventLoop
    ) -> EventLoopFuture<BrokerStatus> {
        let parts = shards.map { shard in shard.eventLoop.flatSubmit { shard.value.gatherStatus() } }
        return EventLoopFuture.whenAllSucceed(parts, on: loop).map { parts in
            var status = BrokerStatus()
            for part in parts { status += part }
            status.statistics.memoryAlarms = shared.memoryAlarms.load(ordering: .relaxed)
            status.discarded = shared.discards.withLock { $0 }.totals
            status.hookFailures = shared.access.checks.hooks.failureCount
            status.uptimeSeconds = Int((NIODeadline.now() - shared.startedAt).nanoseconds / 1_000_000_000)
            status.retainedMessages = shared.retained.count
            status.retainedBytes = shared.retained.bytes
            status.residentBytes = ProcessMemory.residentBytes()
            status.memoryMarkBytes = shared.memoryMark
            return status
        }
    }
}
