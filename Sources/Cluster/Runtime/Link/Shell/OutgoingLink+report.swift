import DunlinClusterCore
import Logging
import NIOCore
import Support

#if os(Linux)
import Glibc
#endif

/// The link's state and counters, for status and log.
extension OutgoingLink {
    func report(into statistics: inout LinkStatistics) {
        statistics.isUp = self.phase == .up
        statistics.state = self.state
        statistics.via = self.via
        statistics.directFailure = self.via == nil ? nil : self.directFailure
        statistics.age = self.hub.loop.now - self.changedAt
        statistics.bytesRaw = self.bytesRaw + (self.feed?.bytesRaw ?? 0)
        statistics.bytesSent = self.bytesSent + (self.feed?.bytesSent ?? 0)
        statistics.connects = self.connects
        statistics.snapshotsSent = self.snapshotsSent + (self.feed?.snapshotsSent ?? 0)
        statistics.retainedSent = self.retainedSent + (self.feed?.retainedSent ?? 0)
        statistics.sender = self.sender.counters
        statistics.queuedBytes = self.sender.bytes
        statistics.queuedMessages = self.sender.outstandingMessages
        statistics.isCongested = self.sender.isCongested
        statistics.tableAcknowledged = self.tableAcknowledged
    }

    private var state: LinkState {
        switch self.phase {
        case .up: .connected
        case .waiting, .connecting, .awaitingResponse: .connecting(reason: self.failure)
        case .stopped: .unlinked(reason: self.failure ?? "this node is stopping")
        }
    }

    /// The connection's smoothed round-trip time in microseconds, as the kernel measures it; nil if there is no
    /// connection or the kernel does not tell.
    var roundTripMicroseconds: EventLoopFuture<Int?> {
        #if os(Linux)
        // A relayed link has no round-trip time, because the kernel measures only the connection to the relay.
        if self.phase == .up, self.via == nil, let provider = self.channel as? any SocketOptionProvider {
            return provider.getTCPInfo().map { Int($0.tcpi_rtt) }.recover { _ in nil }
        }
        #endif
        return self.hub.loop.makeSucceededFuture(nil)
    }

    /// Logs an event with the totals of what was sent to the peer.
    func log(_ event: Logger.Message) {
        self.hub.logger.info(
            event,
            metadata: [
                "peer": "\(self.name.nodeDisplayName)",
                "messages": "\(self.sender.counters.sent)",
                "bytes": "\(self.bytesRaw)",
                "bytesOnTheLink": "\(self.bytesSent)",
            ]
        )
    }

    func report(lost: Int) {
        Self.report(lost: lost, for: self.name, self.hub)
    }

    static func report(lost: Int, for name: String, _ hub: LinkHub) {
        // A promoted replica loses nothing, because it has no publishers. Its wills and share group messages remain
        // with its primary or its host.
        guard lost > 0, !hub.configuration.name.isPromotedReplicaName else { return }
        hub.logger.warning(
            "dropped messages queued for a peer that has left or is unreachable",
            metadata: ["peer": "\(name.nodeDisplayName)", "messages": "\(lost)"]
        )
    }
}
