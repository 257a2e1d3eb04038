import DunlinClusterCore
import NIOCore

/// Sends administrative requests and consistency checks to peers, collects the responses, and responds to the peers'
/// requests.
///
/// Owned by the link loop.
final class PeerRequests: LinkRequestHandler {
    /// How long to wait for a peer that missed the last request, so that one faulty node does not slow down every
    /// request.
    private static let unresponsiveTimeout = TimeAmount.milliseconds(50)
    /// How many requests from one peer are handled at a time.
    private static let requestsMax: Int = 16

    unowned let hub: LinkHub
    let failover: FailoverCoordinator
    /// Responds to other nodes' requests; nil if this node does not.
    var responder: (@Sendable (ByteBuffer) async -> ByteBuffer)? {
        didSet {
            for (request, number, link) in exchange(&self.earlyRequests, with: []) where self.responder != nil {
                self.onRequest(request, number, on: link)
            }
        }
    }
    /// The latest requests that arrived without a responder. Links open while a node is starting, and a peer that got no
    /// response would wait for its whole timeout.
    private(set) var earlyRequests: [(request: ByteBuffer, number: UInt64, link: IncomingLink)] = []
    /// Called with a peer's name when the link to it opens.
    var linkObservers: [@Sendable (String) -> Void] = []
    /// Pending consistency checks, by number.
    var gatherings: [UInt64: CheckGathering] = [:]
    var lastCheck: UInt64 = 0
    /// Pending requests, by number.
    private(set) var requests: [UInt64: PendingPeerRequest] = [:]
    /// The pending requests that wait for their full timeout.
    private var fullTimeoutRequests: Set<UInt64> = []
    private var lastRequest: UInt64 = 0
    /// Peers that did not respond to the last request.
    private var unresponsivePeers: Set<String> = []

    init(_ failover: FailoverCoordinator) {
        self.hub = failover.hub
        self.failover = failover
        failover.hub.requestHandler = self
    }

    /// - Parameter names: the nodes to ask; nil for all members.
    /// - Parameter usesFullTimeout: whether the full timeout also applies to peers that missed the last request.
    func query(
        _ request: ByteBuffer,
        of names: Set<String>?,
        within timeout: TimeAmount,
        usesFullTimeout: Bool = false
    ) -> EventLoopFuture<[PeerResponse]> {
        self.lastRequest += 1
        let number = self.lastRequest
        let promise = self.hub.loop.makePromise(of: [PeerResponse].self)
        let pending = PendingPeerRequest(promise: promise)
        guard !self.hub.isStopping else {
            pending.finish()
            return promise.futureResult
        }
        self.requests[number] = pending
        if usesFullTimeout { self.fullTimeoutRequests.insert(number) }
        // If a link fails meanwhile, its peer counts as unresponsive.
        for peer in self.hub.peers.values
        where names?.contains(peer.name) ?? !self.failover.isPromotedReplica(peer.name) {
            guard peer.outgoing.phase == .up else {
                pending.onNotQueried(peer.name, .unlinked)
                continue
            }
            pending.onQueried(peer.name)
            peer.outgoing.send(.request(number: number, request))
        }
        self.finishIfComplete(number)
        self.hub.loop.assumeIsolated().scheduleTask(in: min(timeout, Self.unresponsiveTimeout)) { [weak self] in
            guard !usesFullTimeout, let self, let pending = self.requests[number] else { return }
            if pending.unresponsive.allSatisfy(self.unresponsivePeers.contains) { self.finish(number) }
        }
        self.hub.loop.assumeIsolated().scheduleTask(in: timeout) { [weak self] in self?.finish(number) }
        return promise.futureResult
    }

    func onLinkUp(_ name: String) {
        // End the requests that were sent on an earlier link, because their responses cannot arrive.
        for number in self.fullTimeoutRequests where self.requests[number]?.unresponsive.contains(name) == true {
            self.finish(number)
        }
        for observer in self.linkObservers { observer(name) }
    }

    func onStopping() {
        // The handler refers to this node, so break the reference cycle.
        self.responder = nil
        self.linkObservers = []
        for number in Array(self.requests.keys) { self.finish(number) }
        self.finishChecks()
    }

    private func finishIfComplete(_ number: UInt64) {
        if self.requests[number]?.unresponsive.isEmpty == true { self.finish(number) }
    }

    private func finish(_ number: UInt64) {
        guard let request = self.requests.removeValue(forKey: number) else { return }
        guard self.fullTimeoutRequests.remove(number) == nil else { return request.finish() }
        // Remember the peers that did not respond, and drop the names of peers that are gone.
        self.unresponsivePeers = self.unresponsivePeers.union(request.unresponsive).filter { self.hub.peers[$0] != nil }
        request.finish()
    }

    /// A part of a peer's response has arrived. It is ignored if the request has ended.
    func onResponse(_ part: ByteBuffer, isLast: Bool, to number: UInt64, from name: String) throws(LinkError) {
        self.unresponsivePeers.remove(name)
        try self.requests[number]?.onPart(part, isLast: isLast, from: name)
        self.finishIfComplete(number)
    }

    /// Responds to a peer's request. The response is sent in parts, with other frames possibly between them. Requests
    /// beyond `requestsMax` get no response.
    func onRequest(_ request: ByteBuffer, _ number: UInt64, on link: IncomingLink) {
        guard let responder = self.responder else {
            guard !self.hub.isStopping else { return }
            self.earlyRequests = self.earlyRequests.suffix(Self.requestsMax - 1) + [(request, number, link)]
            return
        }
        guard link.openRequests < Self.requestsMax else { return }
        link.openRequests += 1
        let bound = NIOLoopBound(link, eventLoop: self.hub.loop)
        let loop = self.hub.loop
        Task {
            let response = await responder(request)
            loop.execute { bound.value.send(response: response, to: number) }
        }
    }
}

@available(*, unavailable)
extension PeerRequests: Sendable {}

extension IncomingLink {
    fileprivate func send(response: ByteBuffer, to number: UInt64) {
        self.openRequests -= 1
        var rest = response
        while rest.readableBytes > 0 {
            let part = rest.readSlice(length: min(rest.readableBytes, PendingPeerRequest.partBytesMax)) ?? ByteBuffer()
            self.send(.response(number: number, isLast: rest.readableBytes == 0, part))
        }
    }
}
