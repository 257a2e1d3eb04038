import DunlinClusterCore
import NIOCore

extension ClusterService {
    /// The members that have recently left, been forgotten or been proven dead. Members that may only be partitioned
    /// are not included.
    package func endedMembers() async -> Set<String> {
        let names: Set<String>? = await self.run { () -> Set<String> in
            let hub: LinkHub = self.state.value.hub
            return Set(hub.absentPeers.filter(\.value.state.isDead).keys).union(hub.peers.filter(\.value.isDead).keys)
        }
        return names ?? []
    }
}
