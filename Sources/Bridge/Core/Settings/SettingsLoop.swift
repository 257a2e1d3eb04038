import DunlinClient
import Support

/// Finds topics that would circulate between a node's bridges to one remote broker.
///
/// A bridge never returns a message to its source, but a second bridge does not know where the message came from. Each
/// overlap of an outgoing and an incoming rule gives a sample topic, which is followed through the actual rules.
struct SettingsLoop {
    /// A topic that still matches after this many round trips counts as circulating. A topic that gets shorter with
    /// each round trip stops matching the rules sooner.
    private static let roundTripsMax: Int = 32
    /// Bounds the search when there are thousands of rules. Loops that the search misses are found at run time.
    private static let stepsMax: Int = 20_000

    private let bridges: [BridgeRules]
    private var steps: Int = 0

    /// Throws an error if a topic would circulate between the bridges. Each bridge must be valid.
    static func refuse(in all: [BridgeConfiguration]) throws(BridgeConfigurationError) {
        var groups: [String: [BridgeConfiguration]] = [:]
        for bridge in all {
            for server in Set(try bridge.servers().map { "\($0.host.lowercased()) \($0.port)" }) {
                groups[server, default: []].append(bridge)
            }
        }
        for group in Set(groups.values).sorted(by: { $0[0].name < $1[0].name }) where group.count > 1 {
            var search: SettingsLoop = SettingsLoop(bridges: group.map { BridgeRules($0) })
            guard let (sender, receiver, filter) = search.find() else { continue }
            throw group[max(sender, receiver)].invalid(
                "name",
                """
                messages on the remote topics \(filter.text.logged) would circulate forever, because bridge \
                \(group[sender].name) sends them and bridge \(group[receiver].name) receives them; exclude them from \
                one bridge's rule with except, as in {topics: plant/#, except: plant/alarm/#}
                """
            )
        }
    }

    private init(bridges: [BridgeRules]) {
        self.bridges = bridges
    }

    private mutating func find() -> (sender: Int, receiver: Int, filter: RuleFilter)? {
        for sender in self.bridges.indices {
            for receiver in self.bridges.indices where receiver != sender {
                for published in self.bridges[sender].outgoing.destinations {
                    for subscribed in self.bridges[receiver].incoming.sources {
                        guard let filter: RuleFilter = published.intersection(subscribed) else { continue }
                        if self.circulates(filter.sample, receivedBy: receiver) { return (sender, receiver, filter) }
                    }
                }
            }
        }
        return nil
    }

    private mutating func circulates(_ remoteTopic: [UInt8], receivedBy receiver: Int, roundTrips: Int = 0) -> Bool {
        guard roundTrips < Self.roundTripsMax else { return true }
        self.steps += 1
        guard self.steps < Self.stepsMax, let local: [UInt8] = self.bridges[receiver].incoming.map(remoteTopic)
        else { return false }
        for sender in self.bridges.indices where sender != receiver {
            guard let remote: [UInt8] = self.bridges[sender].outgoing.map(local) else { continue }
            for next in self.bridges.indices where next != sender {
                if self.circulates(remote, receivedBy: next, roundTrips: roundTrips + 1) { return true }
            }
        }
        return false
    }
}
