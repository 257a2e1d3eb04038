package import Cluster
package import LocalBroker
import NIOCore

/// Asks a peer about its abandoned sessions, and to end some if their replica takes room that this node lacks.
///
/// It needs no cluster key, because any peer can also end a session by claiming it with Clean Start.
package struct RoomRequest: ControlRequest {
    package typealias Response = RoomSupply

    package static let command: String = "room"

    package let demand: RoomDemand

    /// Asks the primaries of the replicas that this node holds.
    package static func send(from broker: Broker, _ cluster: ClusterService, holding replicas: ReplicasSection?) async {
        await broker.seekRoom(at: replicas?.hostedReplicas.map(\.primary) ?? []) { peer, demand in
            await cluster.send(RoomRequest(demand: demand), to: peer).first?.body
        }
    }
}
