import TestSupport

@testable import Cluster
@testable import LocalBroker

/// The settings that a seed of the `pair` profile gives both nodes.
struct PairSettings {
    enum QueuePolicy {
        case unlimited
        case drop
        case reject
    }

    /// Only a flood reaches this limit.
    static let queueLimit = 200

    let queuePolicy: QueuePolicy
    let withoutReplica: WithoutReplica
    let hasAccurateClocks: Bool
    let faultCount: Int
    /// Whether all but the first few messages of a queue are only on disk.
    private let spillsEarly: Bool
    /// Whether the nodes use the write delay that `dunlin init` configures.
    private let delaysWrites: Bool

    init(seed: UInt64) {
        var generator = SplitMix64(seed: seed ^ 0x5041_4952)
        func pick<Value>(_ values: Value...) -> Value { values[Int.random(in: values.indices, using: &generator)] }
        self.queuePolicy = pick(.unlimited, .unlimited, .drop, .reject)
        self.withoutReplica = pick(.degrade, .degrade, .degrade, .degrade, .wait, .reject)
        self.hasAccurateClocks = pick(true, true, false)
        self.spillsEarly = pick(true, false)
        // The write delay alternates with the seed, so that even the few seeds of the default tier run with and without
        // it.
        self.delaysWrites = !seed.isMultiple(of: 2)
        self.faultCount = TestEnvironment.scaled(4, full: 24)
    }

    func apply(to configuration: inout BrokerConfiguration) {
        if self.spillsEarly { configuration.queueMemoryBytes = 512 }
        if self.queuePolicy != .unlimited { configuration.maximumQueuedMessages = Self.queueLimit }
        configuration.rejectsWhenQueueFull = self.queuePolicy == .reject
        if self.delaysWrites {
            configuration.writeDelay = .milliseconds(BrokerConfiguration.recommendedWriteDelayMilliseconds)
        }
    }
}
