import Cluster
import DunlinControl
import LocalBroker
import NIOCore
import Synchronization

/// Finds out up to which time each peer has passed this node's messages on to its clients. If the peer fails, their
/// replay begins no later.
///
/// A link acknowledgement cannot tell that. It shows only that the peer is alive, and a busy peer or a slow link sends
/// it long after the messages that it refers to. A `ReplayConfirmation` instead follows the messages on the link, and
/// the peer responds once its shards have delivered them. It is sent only to a peer that has subscribers, and only if
/// messages have been sent since the last one.
final class ReplayConfirmer: Sendable {
    private typealias Process = ReplaySubscriber.Process

    private struct Peer {
        /// The number of messages that had been sent to the peer at its last confirmation.
        var sentCount: UInt64?
        var isPending: Bool = false
    }

    private static let interval: Duration = .milliseconds(ReplayTicket.overlapMilliseconds)
    private static let timeout: TimeAmount = .seconds(10)

    private let replay: FailoverReplay
    private let cluster: ClusterService
    private let node: StatusCollector
    private let peers: Mutex<[Process: Peer]> = Mutex([:])

    init(_ replay: FailoverReplay, cluster: ClusterService, node: StatusCollector) {
        (self.replay, self.cluster, self.node) = (replay, cluster, node)
    }

    /// Runs until its task is cancelled.
    func run() async {
        await withDiscardingTaskGroup { group in
            // A timer keeps this work off the path of each message. The sleep throws only on cancellation.
            while (try? await Task.sleep(for: Self.interval)) != nil {
                let now = self.node.broker.nowMilliseconds
                if self.replay.withTickets({ $0.hasOpenSubscribers }) { await self.node.broker.finishTicks() }
                let counts = await self.cluster.sendCollectedMessages()
                self.peers.withLock { peers in peers = peers.filter { $0.value.isPending || counts[$0.key] != nil } }
                for (process, count) in counts where self.needsRequest(process, sentCount: count, now: now) {
                    group.addTask { await self.request(from: process, sentCount: count, startTime: now) }
                }
            }
        }
    }

    /// Marks the request as pending, or records at once that the peer has nothing to deliver.
    private func needsRequest(_ process: Process, sentCount: UInt64, now: UInt64) -> Bool {
        var peer = self.peers.withLock { $0[process] } ?? Peer()
        guard !peer.isPending else { return false }
        if peer.sentCount == sentCount {
            self.replay.withTickets { $0.confirmations[process] = now }
        } else {
            // Without a known subscriber the messages stay unconfirmed, because its report may still be in transit.
            peer.isPending = self.replay.withTickets { $0.hasOpenSubscribers(at: process) }
        }
        self.peers.withLock { $0[process] = peer }
        return peer.isPending
    }

    private func request(from process: Process, sentCount: UInt64, startTime: UInt64) async {
        var peer = Peer()
        // After a failure, the next round repeats the request.
        if (try? await self.node.send(ReplayConfirmation(), ofPeer: process.name, within: Self.timeout)) != nil {
            self.replay.withTickets { $0.confirmations[process] = startTime }
            peer.sentCount = sentCount
        }
        self.peers.withLock { $0[process] = peer }
    }
}
