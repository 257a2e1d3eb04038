import DunlinClusterCore
package import LocalBroker
import NIOCore
import Support

/// When other nodes were last heard, for `--failover-replay`.
extension ClusterService {
    package struct Contacts: Sendable {
        /// The time of the last contact with each current or recent process, on the broker's clock.
        package var times: [ReplaySubscriber.Process: UInt64] = [:]
        /// The processes that are peers, and those among them that respond to heartbeats.
        package var peers: Set<ReplaySubscriber.Process> = []
        package var responsive: Set<ReplaySubscriber.Process> = []
    }

    /// - Returns: this process, as its peers know it.
    package func beginRecordingContacts() async -> ReplaySubscriber.Process? {
        await self.run {
            let hub = self.state.value.hub
            hub.lastContacts = [:]
            return ReplaySubscriber.Process(name: hub.configuration.name, epoch: hub.configuration.epoch)
        }
    }

    /// Sends the messages that the broker has collected for the peers.
    ///
    /// - Returns: how many messages have been sent to each peer in total. It omits a peer whose link is down or still
    ///   has unsent messages, which a request would overtake.
    package func sendCollectedMessages() async -> [ReplaySubscriber.Process: UInt64] {
        await self.run {
            var counts: [ReplaySubscriber.Process: UInt64] = [:]
            for peer in self.state.value.hub.peers.values where !peer.name.isPromotedReplicaName {
                guard peer.outgoing.isSending else { continue }
                peer.outgoing.collect()
                if peer.outgoing.sender.hasUnsent { peer.outgoing.drain() }
                guard !peer.outgoing.sender.hasUnsent else { continue }
                counts[ReplaySubscriber.Process(name: peer.name, epoch: peer.epoch)] =
                    peer.outgoing.sender.counters.sent
            }
            return counts
        } ?? [:]
    }

    package func contacts() async -> Contacts {
        await self.run {
            let (hub, now) = (self.state.value.hub, self.loop.now)
            hub.lastContacts = hub.lastContacts?.filter {
                now - $0.value < .milliseconds(ReplayTickets.lifetimeMilliseconds)
            }
            var contacts = Contacts()
            var times = hub.lastContacts ?? [:]
            for peer in hub.peers.values where !peer.name.isPromotedReplicaName {
                let process = ReplaySubscriber.Process(name: peer.name, epoch: peer.epoch)
                if let time = peer.outgoing.lastAcknowledged {
                    times[peer.process] = time
                }
                contacts.peers.insert(process)
                if peer.outgoing.isResponsive { contacts.responsive.insert(process) }
            }
            for (node, time) in times {
                contacts.times[ReplaySubscriber.Process(name: node.name, epoch: node.epoch)] =
                    self.broker.nowMilliseconds.shifted(by: (time - now).nanoseconds / 1_000_000)
            }
            return contacts
        } ?? Contacts()
    }
}
