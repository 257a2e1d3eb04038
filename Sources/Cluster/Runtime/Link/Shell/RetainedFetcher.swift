import DunlinClusterCore

/// Sends the requests of a `RetainedFetchQueue`.
///
/// Owned by the link loop.
final class RetainedFetcher {
    private unowned let hub: LinkHub
    private var queue: RetainedFetchQueue = RetainedFetchQueue()

    init(_ hub: LinkHub) {
        self.hub = hub
    }

    var arrivingBuckets: Set<Int> { self.queue.arrivingBuckets }

    /// Queues a request if the peer's retained messages differ. It also checks whether the peer that is currently being
    /// asked has become unresponsive.
    func onHeartbeat(on link: IncomingLink, differs: Bool) {
        if differs { self.queue.add(link.number) }
        self.sendRequests()
    }

    func onRecords(on link: IncomingLink, isLast: Bool) {
        self.queue.onRecords(from: link.number, isLast: isLast)
        if isLast { self.sendRequests() }
    }

    func onClosed(_ link: IncomingLink) {
        self.queue.onClosed(link.number)
        self.sendRequests()
    }

    private func sendRequests() {
        let hub = self.hub
        while let request = self.queue.next(
            isResponsive: { hub.incoming[$0]?.isResponsive == true },
            ownDigests: { hub.host.retainedDigests() }
        ) {
            hub.incoming[request.connection]?.send(.retainedRequest(digests: request.digests))
        }
    }
}

@available(*, unavailable)
extension RetainedFetcher: Sendable {}
