import DunlinClusterCore
import LocalBroker
import NIOCore

/// Holds the requests for this node's marker until its publishers see the routes of the session's destination.
///
/// Owned by the link loop.
final class MarkerScheduler {
    struct Request {
        let key: ClaimKey
        let source: String
        /// The change of the destination's subscription table that contains the routes.
        let tableSequence: UInt64
    }

    private struct Peer {
        var tableSequence: UInt64 = 0
        var waiting: [Request] = []
    }

    private let name: String
    private let broker: Broker
    private let onReady: ([Request]) -> Void
    private var peers: [String: Peer] = [:]
    /// Requests whose routes are in the broker, and that wait for the next `flush`.
    private var batch: [Request] = []

    /// - Parameter onReady: called when the markers can be sent.
    init(name: String, broker: Broker, onReady: @escaping ([Request]) -> Void) {
        self.name = name
        self.broker = broker
        self.onReady = onReady
    }

    var isWaitingForTables: Bool { self.peers.values.contains { !$0.waiting.isEmpty } }

    func onAttached(_ peer: String) { self.peers[peer, default: Peer()].tableSequence = 0 }

    func onDetached(_ peer: String) { self.peers[peer] = nil }

    /// The broker has the peer's subscriptions up to this change.
    func onTable(of peer: String, through sequence: UInt64, isBusy: Bool) {
        let waiting: [Request] = self.peers.updateValue(Peer(tableSequence: sequence), forKey: peer)?.waiting ?? []
        for request in waiting { self.add(request, isBusy: isBusy) }
    }

    /// - Parameter isBusy: many sessions are migrating, so the requests of one tick should share a wait.
    func add(_ request: Request, isBusy: Bool) {
        let destination: String = request.key.destination
        if destination != self.name {
            guard let sequence = self.peers[destination]?.tableSequence else { return }
            guard sequence >= request.tableSequence else {
                self.peers[destination]?.waiting.append(request)
                return
            }
        }
        self.batch.append(request)
        guard self.batch.count == 1 else { return }
        guard isBusy else { return self.flush() }
        self.broker.linkLoop.assumeIsolated().execute { [weak self] in self?.flush() }
    }

    private func flush() {
        let requests: [Request] = exchange(&self.batch, with: [])
        self.broker.whenRoutesQuiesced { [weak self] in self?.onReady(requests) }
    }
}

@available(*, unavailable)
extension MarkerScheduler: Sendable {}
