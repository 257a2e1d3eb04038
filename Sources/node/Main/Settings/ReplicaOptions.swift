import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import LocalBroker

/// The settings for replicating a node's sessions to other nodes.
struct ReplicaOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(
        CodingKeys.self,
        sameOnAllNodes: [.replicas, .withoutReplica, .failoverWillDelay, .failoverReplay, .failoverReplayTime]
    )

    @Option(
        help: ArgumentHelp(
            "Number of nodes that replicate this node's sessions, 0 to 3. (default: 1, or 0 with --data off and no --join)",
            valueName: "count"
        ),
        transform: Number.count(0...3)
    )
    var replicas: Int?

    @Option(
        help: ArgumentHelp(
            "How to handle messages while no replica is in sync: acknowledge them anyway (degrade), wait or reject them.",
            valueName: "what"
        )
    )
    var withoutReplica = ClusterNodeConfiguration.WithoutReplica.degrade

    @Option(
        help: ArgumentHelp(
            "Failure domain of this node, such as a rack or building. Replicas are placed in other zones if possible.",
            valueName: "name"
        ),
        transform: PlainName.zone
    )
    var zone: String?

    @Option(
        help: ArgumentHelp(
            "Seconds before the wills of an unreachable node's clients are published. "
                + "auto is 1.5 times the client's keep alive, within 60 to 600 seconds.",
            valueName: "seconds"
        )
    )
    var failoverWillDelay: WillDelay = .auto

    @Option(
        help: ArgumentHelp(
            "Replay messages on these topics to subscribers that lose their connection in a failover. Repeatable.",
            valueName: "filter"
        )
    )
    var failoverReplay: [ClientTopicFilter] = []

    @Option(
        help: ArgumentHelp(
            "Time within which a subscriber must return to get a replay. (default: 120)",
            valueName: "seconds"
        ),
        transform: Number.seconds(ClusterNodeConfiguration.replaySecondsRange)
    )
    var failoverReplayTime: Int = 120

    @Option(
        help: ArgumentHelp(
            "Memory for the messages that this node can replay. (default: 16777216)",
            valueName: "bytes"
        ),
        transform: Number.bytes(ClusterNodeConfiguration.replayBytesRange)
    )
    var failoverReplayBytes: Int = 16 << 20

    /// Settings that have no effect.
    ///
    /// - Parameter given: the settings that have a value from any source.
    func conflicts(given: Set<String>, hasData: Bool) -> [String] {
        guard !hasData, given.isDisjoint(with: ["replicas", "join"]) else { return [] }
        return ["without-replica", "zone"].filter(given.contains).map {
            "\($0) has no effect without replication: set replicas, or remove data: off"
        }
    }
}

/// The value of `--failover-will-delay`.
struct WillDelay: SettingValue, Equatable {
    static let auto = WillDelay(seconds: nil)
    static let valid: String = "a number of seconds from 1 to 86400, or auto, such as 600"

    let seconds: UInt32?

    var defaultValueDescription: String { self.seconds.map { "\($0)" } ?? "auto" }
}

extension WillDelay {
    init?(argument: String) {
        let seconds: UInt32? = TimeValue.seconds(argument).flatMap { (1...86_400).contains($0) ? UInt32($0) : nil }
        guard seconds != nil || argument.lowercased() == "auto" else { return nil }
        self.init(seconds: seconds)
    }
}

extension ClusterNodeConfiguration.WithoutReplica: SettingValue {}
