import ArgumentParser
import Dunlin
import DunlinAdminCommands
import Support

/// Limits of clients and of the node.
struct LimitOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(
        CodingKeys.self,
        reloadable: [
            .connectTimeout, .maxInflight, .maxQueuedMessages, .maxQueuedBytes, .maxSubscriptions,
            .maxSubscriptionBytes, .maxTopicLevels, .maxRetainedMessages, .maxRetainedBytes, .maxConnections,
            .maxConnectionsPerAddress, .connectRate, .flapConnects, .flapWithin, .flapHoldOff, .clientMessageRate,
            .clientByteRate, .queueFull, .queueQos0, .maxTopicLength, .maxSessions, .memoryMark,
        ],
        sameOnAllNodes: [
            .maxPacketSize, .maxQueuedMessages, .maxQueuedBytes, .maxSubscriptions, .maxTopicLevels,
            .maxRetainedMessages, .maxRetainedBytes, .queueFull, .maxTopicLength, .maxSessions,
        ]
    )

    @Option(
        help: .number(
            "Time allowed for a new connection to send a complete CONNECT packet.",
            "seconds",
            default: \.connectTimeout.settingSeconds
        ),
        transform: Number.seconds(1...3600)
    )
    var connectTimeout = BrokerConfiguration.standard.connectTimeout.settingSeconds

    // The packet sizes are not reloadable, because they have been announced to clients and peers.
    @Option(
        help: .number("Maximum size of an MQTT packet from a client.", "bytes", default: \.maximumPacketSize),
        transform: Number.bytes(256...268_435_455)
    )
    var maxPacketSize = BrokerConfiguration.standard.maximumPacketSize

    @Option(
        help: .number("Maximum size of a CONNECT packet.", "bytes", default: \.maximumConnectSize),
        transform: Number.bytes(256...268_435_455)
    )
    var maxConnectSize = BrokerConfiguration.standard.maximumConnectSize

    @Option(
        help: .number(
            "Maximum QoS 1 and 2 messages in flight to each client.",
            "count",
            default: \.maximumInflight
        ),
        transform: Number.count(1...65_535)
    )
    var maxInflight = BrokerConfiguration.standard.maximumInflight

    @Option(
        help: .number(
            "Maximum QoS 1 and 2 messages queued for each client. Unless set, stored queues have no such limit.",
            "count",
            default: \.maximumQueuedMessages
        ),
        transform: Number.count(1...Int.max)
    )
    var maxQueuedMessages = BrokerConfiguration.standard.maximumQueuedMessages

    @Option(
        help: .number(
            "Maximum bytes queued for each client. Unless set, stored queues follow the free disk space.",
            "bytes",
            default: \.maximumQueuedBytes
        ),
        transform: Number.bytes(1024...BrokerConfiguration.bytesMax)
    )
    var maxQueuedBytes = BrokerConfiguration.standard.maximumQueuedBytes

    @Option(
        help: .number("Maximum subscriptions per client.", "count", default: \.maximumSubscriptions),
        transform: Number.count(1...Int.max)
    )
    var maxSubscriptions = BrokerConfiguration.standard.maximumSubscriptions

    @Option(
        help: .number(
            "Maximum total size of each client's topic filters.",
            "bytes",
            default: \.maximumSubscriptionBytes
        ),
        transform: Number.bytes(1024...BrokerConfiguration.bytesMax)
    )
    var maxSubscriptionBytes = BrokerConfiguration.standard.maximumSubscriptionBytes

    @Option(
        help: .number("Maximum levels in a topic name or filter.", "count", default: \.maximumTopicLevels),
        transform: Number.count(1...65_535)
    )
    var maxTopicLevels = BrokerConfiguration.standard.maximumTopicLevels

    @Option(
        help: .number("Maximum number of retained messages.", "count", default: \.maximumRetainedMessages),
        transform: Number.count(0...Int.max)
    )
    var maxRetainedMessages = BrokerConfiguration.standard.maximumRetainedMessages

    @Option(
        help: .number("Maximum total size of retained messages.", "bytes", default: \.maximumRetainedBytes),
        transform: Number.bytes(0...BrokerConfiguration.bytesMax)
    )
    var maxRetainedBytes = BrokerConfiguration.standard.maximumRetainedBytes

    @Option(
        help: ArgumentHelp(
            "Maximum concurrent connections on all listeners. (default: based on the open file limit)",
            valueName: "count"
        ),
        transform: Number.count(1...Int.max)
    )
    var maxConnections: Int?

    @Option(help: ArgumentHelp("Maximum concurrent connections from one IP address.", valueName: "count"))
    var maxConnectionsPerAddress = Maximum(BrokerConfiguration.standard.maximumConnectionsPerAddress)

    @Option(
        help: ArgumentHelp(
            "Maximum new connections per second on each listener; further connections wait.",
            valueName: "rate[/burst]"
        )
    )
    var connectRate = RateLimit(BrokerConfiguration.Listener(host: "", port: 0).connectRate)

    @Option(
        help: ArgumentHelp(
            "Temporarily ban a client ID that connects more than this many times in the --flap-within period.",
            valueName: "count"
        )
    )
    var flapConnects = Maximum.unlimited

    @Option(
        help: ArgumentHelp("Period over which --flap-connects counts connections. (default: 60)", valueName: "seconds"),
        transform: Number.seconds(1...86_400)
    )
    var flapWithin = 60

    @Option(
        help: ArgumentHelp(
            "How long to ban a client that exceeds --flap-connects. (default: 300)",
            valueName: "seconds"
        ),
        transform: Number.seconds(1...86_400)
    )
    var flapHoldOff = 300

    @Option(help: ArgumentHelp("Maximum PUBLISH packets per second from each client.", valueName: "rate[/burst]"))
    var clientMessageRate = RateLimit(BrokerConfiguration.standard.clientMessageRate)

    @Option(help: ArgumentHelp("Maximum bytes per second from each client.", valueName: "rate[/burst]"))
    var clientByteRate = ByteRate(BrokerConfiguration.standard.clientByteRate)

    @Option(help: ArgumentHelp("Action to take when a client's queue is full.", valueName: "what"))
    var queueFull = QueueFull.dropNewest

    @Flag(
        inversion: .prefixedNo,
        help: "Queue QoS 0 messages for offline clients with persistent sessions."
    )
    var queueQos0 = false

    @Option(
        help: .number("Maximum length of a topic.", "bytes", default: \.maximumTopicLength),
        transform: Number.count(1...65_535)
    )
    var maxTopicLength = BrokerConfiguration.standard.maximumTopicLength

    @Option(
        help: .number(
            "Maximum number of sessions, including those of offline clients.",
            "count",
            default: \.maximumSessions
        ),
        transform: Number.count(1...Int.max)
    )
    var maxSessions = BrokerConfiguration.standard.maximumSessions

    @Option(
        help: ArgumentHelp(
            "Memory high-water mark: a size, a percentage of total memory, or off. Near it, the node limits queues and refuses new clients.",
            valueName: "bytes|%"
        )
    )
    var memoryMark = MemoryLimit(BrokerConfiguration.standard.memoryMark)

    @Option(
        help: ArgumentHelp(
            "Number of event loops that serve clients. (default: one per two cores)",
            valueName: "count"
        ),
        transform: Number.count(1...64)
    )
    var shards: Int?

    /// Settings that contradict each other.
    ///
    /// - Parameter given: the settings that have a value from any source.
    func conflicts(given: Set<String>) -> [String] {
        guard !given.contains("flap-connects") else { return [] }
        return ["flap-within", "flap-hold-off"].filter(given.contains).map {
            "\($0) has no effect alone: set flap-connects too"
        }
    }

    /// The keys of the settings that do not come from the defaults.
    var givenKeys: [String] = []

    func apply(to configuration: inout BrokerConfiguration) {
        configuration.shards = self.shards
        configuration.maximumConnections = self.maxConnections
        configuration.maximumConnectionsPerAddress = self.maxConnectionsPerAddress.count
        configuration.clientMessageRate = self.clientMessageRate.rate
        configuration.clientByteRate = self.clientByteRate.limit.rate
        configuration.queueFullPolicy = self.queueFull.policy
        configuration.rejectsWhenQueueFull = self.queueFull == .reject
        configuration.queuesAtMostOnce = self.queueQos0
        configuration.maximumTopicLength = self.maxTopicLength
        configuration.maximumSessions = self.maxSessions
        configuration.memoryMark = self.memoryMark.mark
        configuration.flapLimit = self.flapConnects.count.map {
            .init(connects: $0, within: .seconds(self.flapWithin), holdOff: .seconds(self.flapHoldOff))
        }
        configuration.connectTimeout = .seconds(self.connectTimeout)
        configuration.maximumPacketSize = self.maxPacketSize
        configuration.maximumInflight = self.maxInflight
        let standard: BrokerConfiguration = .standard
        // Assigning a queue limit also sets `hasQueueCountLimit` or `hasQueueByteLimit`, so those are assigned last.
        configuration.maximumQueuedMessages = self.maxQueuedMessages
        configuration.maximumQueuedBytes = self.maxQueuedBytes
        configuration.hasQueueCountLimit =
            self.givenKeys.contains("max-queued-messages") || self.maxQueuedMessages != standard.maximumQueuedMessages
        configuration.hasQueueByteLimit =
            self.givenKeys.contains("max-queued-bytes") || self.maxQueuedBytes != standard.maximumQueuedBytes
        configuration.maximumSubscriptions = self.maxSubscriptions
        configuration.maximumSubscriptionBytes = self.maxSubscriptionBytes
        configuration.maximumConnectSize = self.maxConnectSize
        configuration.maximumTopicLevels = self.maxTopicLevels
        configuration.maximumRetainedMessages = self.maxRetainedMessages
        configuration.maximumRetainedBytes = self.maxRetainedBytes
    }
}

extension BrokerConfiguration {
    /// The defaults, for help texts.
    static let standard = BrokerConfiguration()
}

extension ArgumentHelp {
    /// The help of a number with a default from the library. (The argument parser shows defaults only of types that it
    /// reads itself.)
    static func number(
        _ text: String,
        _ valueName: String,
        default path: KeyPath<BrokerConfiguration, some CustomStringConvertible>
    ) -> ArgumentHelp {
        ArgumentHelp("\(text) (default: \(BrokerConfiguration.standard[keyPath: path]))", valueName: valueName)
    }
}
