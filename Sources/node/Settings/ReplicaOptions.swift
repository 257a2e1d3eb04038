import ArgumentParser
import Dunlin

/// Copies of what a node stores for its clients, at other nodes.
struct ReplicaOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "How many other nodes have a copy of this node's sessions, 0 to 3. (default: 1 with --data, else 0)",
            valueName: "count"
        ),
        transform: Number.count(0...3)
    )
    var replicas: Int?

    @Option(
        help: ArgumentHelp(
            "What a node does while no other one has a whole copy: degrade (go on alone), wait or reject.",
            valueName: "what"
        )
    )
    var withoutReplica = ClusterNodeConfiguration.WithoutReplica.degrade

    @Option(
        help: ArgumentHelp(
            "Where the node is, such as a building or a power supply; copies go to other places first.",
            valueName: "name"
        ),
        transform: PlainName.zone
    )
    var zone: String?

    /// Settings that have no effect.
    ///
    /// - Parameter given: the settings that have a value from any source.
    func conflicts(given: Set<String>) -> [String] {
        guard !given.contains("replicas"), !given.contains("data") else { return [] }
        return ["without-replica", "zone"].filter(given.contains).map {
            "\($0) has no effect alone: set replicas too, as in replicas 1"
        }
    }
}

extension ClusterNodeConfiguration.WithoutReplica: SettingValue {}
