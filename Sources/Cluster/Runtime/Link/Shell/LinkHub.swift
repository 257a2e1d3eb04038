package import DunlinClusterCore
package import LocalBroker
package import Logging
package import NIOCore
import NIOSSL
import Support

/// All links of a node: accepts links, opens one to each member, and keeps what is known of each member.
///
/// Owned by the link loop; every method is called on it.
package final class LinkHub {
    package let loop: any EventLoop
    package private(set) var configuration: LinkConfiguration
    package let logger: Logger
    package unowned let host: any LinkHost
    /// Nil until session migration is set up.
    weak var observer: (any LinkObserver)?
    /// The hub retains these delegates, so they must not retain the hub. They are set before the hub starts listening.
    var admission: (any LinkAdmission)?
    var lifecycle: (any PeerLifecycle)?
    /// When each removed peer last acknowledged anything; nil unless failover replay needs these times.
    var lastContacts: [NodeID: NIODeadline]?
    private(set) lazy var retainedFetcher: RetainedFetcher = RetainedFetcher(self)
    var routePolicy: (any PeerRoutePolicy)?
    var requestHandler: (any LinkRequestHandler)?
    /// Nil if replication connections are refused.
    var replicationReceiver: (any ReplicationLaneReceiver)?
    /// This node's own table of subscriptions. Each link reads from it what its peer lacks.
    package private(set) var ownTable = OwnTable()
    let transport: any LinkTransport
    let scheduler: LoopJobScheduler
    /// Runs the links' jobs on other event loops; nil if the node has one shard. Set it before the hub starts
    /// listening.
    var workers: LinkWorkers?
    var generator: any RandomNumberGenerator

    var peers: [String: LinkPeer] = [:]
    /// The state that is kept for absent members, in case they were only unreachable.
    var absentPeers: [String: AbsentPeer] = [:]
    /// Whether peers are sent `held` frames for messages that have arrived here and are not replicated yet.
    var reportsHeld = false
    /// The peer that has links to the most other members, according to its latest hello. It matters only at startup.
    var mostLinked = (peer: "", count: 0)
    /// Members whose messages are paused until `release`.
    private(set) var held: Set<String> = []
    /// Peers whose acknowledgements are not reported to the broker for now.
    var withheldAcknowledgements: Set<String> = []
    private var server: (any Channel)?
    /// Where a process on this host reaches this node's links.
    private(set) var ownAddress: SocketAddress?
    private(set) var incoming: [UInt64: IncomingLink] = [:]
    private var lastIncoming: UInt64 = 0
    /// The credentials for new connections.
    var credentials: LinkCredentials
    private(set) var handshakes: HandshakeLimit
    var failures = FailureLog()
    var refusals: RefusalHistory = RefusalHistory()
    var rejection: LinkRejection = LinkRejection()
    var failureCounts = LinkFailures()
    /// The counters of links that are closed permanently, so that totals never decrease.
    var past = LinkStatistics()
    private var heartbeat: AlignedTimer?
    /// The origin of the links' timers. It is aligned to the 200 ms interval of the broker's timers, so that both share
    /// their wake-ups.
    private let timerOrigin: NIODeadline
    private var lastStream: UInt64 = 0
    private(set) lazy var subscriptionBarrier = SubscriptionBarrier(self)
    /// Fulfilled when this node has caught up with its first peers.
    var firstSync: EventLoopPromise<Bool>?
    var isFirstSyncOver = false
    /// The node was told to stop before it accepted clients.
    var isStartAbandoned: Bool = false
    private(set) var isStopping = false
    /// Links between other members that this node relays.
    var tunnels: [ObjectIdentifier: RelayTunnel] = [:]
    private var stopped: EventLoopPromise<Void>?

    package init(
        loop: any EventLoop,
        configuration: LinkConfiguration,
        host: any LinkHost,
        logger: Logger,
        scheduler: LoopJobScheduler? = nil,
        transport: (any LinkTransport)? = nil,
        generator: any RandomNumberGenerator = SystemRandomNumberGenerator()
    ) {
        self.loop = loop
        self.timerOrigin = .uptimeNanoseconds(loop.now.uptimeNanoseconds / 200_000_000 * 200_000_000)
        self.scheduler = scheduler ?? LoopJobScheduler(loop: loop)
        self.transport = transport ?? SocketTransport(loop: loop, logger: logger)
        self.generator = generator
        self.configuration = configuration
        self.credentials = configuration.credentials
        self.handshakes = HandshakeLimit(
            most: configuration.handshakesMax,
            mostOfSource: configuration.handshakesPerAddressMax
        )
        self.host = host
        self.logger = logger
    }

    /// Starts a timer that shares its wake-ups with the heartbeat.
    func timer(every interval: TimeAmount, _ body: @escaping @Sendable () -> Void) -> AlignedTimer {
        AlignedTimer(on: self.loop, every: interval, since: self.timerOrigin, body)
    }

    // MARK: Starting and stopping

    /// Accepts links from now on. Port 0 selects a free one.
    package func listen(host address: String, port: Int) -> EventLoopFuture<SocketAddress> {
        let bound = NIOLoopBound(self, eventLoop: self.loop)
        self.heartbeat = self.timer(every: self.configuration.heartbeatInterval) { bound.value.onHeartbeat() }
        return self.transport.listen(host: address, port: port) { try bound.value.onAccepted($0) }
            .flatMapThrowing { channel in
                bound.value.server = channel
                guard let local = channel.localAddress else { throw ChannelError.unknownLocalAddress }
                bound.value.ownAddress = local.reachable
                bound.value.configuration.localLinks?.add(bound.value)
                return local
            }
    }

    /// - Parameter isLocal: the connection comes from `LocalLinks`.
    func onAccepted(_ channel: any Channel, isLocal: Bool = false) throws {
        guard !self.isStopping, let address = isLocal ? self.ownAddress : channel.remoteAddress else {
            throw LinkError(.refused, "the node is stopping")
        }
        guard isLocal || self.credentials.isProtected || AddressRule.isPrivate(address) else {
            let error = LinkError(
                .publicAddress,
                """
                links from public addresses require a cluster key or certificates; set the same --cluster-key-file \
                or --cluster-secret on all nodes
                """
            )
            self.onFailure(error, peer: nil, address: address)
            throw error
        }
        let source = HandshakeLimit.Source(address)
        let isOfMember = self.peers.values.contains { HandshakeLimit.Source($0.outgoing.address) == source }
        guard self.handshakes.onOpened(source, isOfMember: isOfMember) else {
            let error = LinkError(
                .tooManyHandshakes,
                "too many unauthenticated connections are open"
            )
            self.onFailure(error, peer: nil, address: address)
            throw error
        }
        self.lastIncoming += 1
        let link = IncomingLink(hub: self, number: self.lastIncoming, source: source)
        self.incoming[link.number] = link
        if !isLocal, let context = self.credentials.acceptorContext {
            try channel.pipeline.syncOperations.addHandler(LinkOpeningHandler(link: link))
            try channel.pipeline.syncOperations.addHandler(NIOSSLServerHandler(context: context))
        }
        try channel.pipeline.syncOperations.addHandler(link)
    }

    /// Sends the queued messages and closes all links gracefully. Succeeds when they are closed.
    package func stop() -> EventLoopFuture<Void> {
        let promise = self.loop.makePromise(of: Void.self)
        guard !self.isStopping else {
            promise.succeed()
            return promise.futureResult
        }
        self.isStopping = true
        self.stopped = promise
        self.heartbeat?.cancel()
        self.server?.close(promise: nil)
        self.configuration.localLinks?.remove(self.configuration.name)
        self.finishFirstSync(false)
        self.requestHandler?.onStopping()
        for peer in self.peers.values { peer.outgoing.stopGracefully() }
        self.finishStoppingIfDone()
        self.loop.assumeIsolated().scheduleTask(in: self.configuration.stopTimeout) {
            for peer in self.peers.values { peer.outgoing.stopNow() }
        }
        return promise.futureResult
    }

    func onOutgoingStopped(_ link: OutgoingLink) {
        guard self.isStopping else { return }
        self.finishStoppingIfDone()
    }

    private func finishStoppingIfDone() {
        guard let stopped = self.stopped, self.peers.values.allSatisfy({ $0.outgoing.phase == .stopped }) else {
            return
        }
        self.stopped = nil
        for link in self.incoming.values { link.close(.stopping) }
        self.closeTunnels { _ in true }
        for peer in self.peers.values { self.detach(peer.outlet) }
        for (name, peer) in self.absentPeers { self.forgetPermanently(name, peer) }
        self.peers = [:]
        stopped.succeed()
    }

    /// Changes this node's boot epoch. It is called before other nodes learn of this process, so a link that was opened
    /// with the old epoch is refused and reopened.
    package func renumber(epoch: UInt64) {
        self.configuration.epoch = epoch
    }

    /// Returns the number of a new message stream. Stream numbers increase for the life of the process.
    func nextStream() -> UInt64 {
        self.lastStream += 1
        return self.lastStream
    }

    // MARK: This node's table

    /// Applies changes to the subscriptions of this node's clients, and sends them to all peers.
    package func ownTableChanged(_ changes: [TableChange]) {
        self.ownTable.apply(changes)
        for peer in self.peers.values { peer.outgoing.drain() }
    }

    func ownPressureChanged() {
        for peer in self.peers.values {
            peer.outgoing.feed?.isPressureStale = true
            peer.outgoing.drain()
        }
    }

    /// Sends a peer a control message, after all messages that were collected for it earlier. The peer processes it
    /// once.
    ///
    /// - Parameter isLasting: whether the message is kept for a peer that is absent. It is then delivered even if the
    ///   peer is declared dead, before or after this call, and later returns, or if this node has yet to meet the peer.
    /// - Parameter flushes: false if more control messages are about to follow, so that they share one write.
    package func send(control body: ByteBuffer, to name: String, isLasting: Bool = false, flushes: Bool = true) {
        if let peer = self.peers[name] {
            return peer.outgoing.send(control: body, isLasting: isLasting, flushes: flushes)
        }
        guard isLasting else { return }
        self.collect(forAbsent: name)
        self.expect(name)
        self.absentPeers[name]?.sender?.enqueue(control: body, isLasting: true)
    }

    // MARK: Held peers

    /// Pauses the processing of a peer's messages until `release`.
    package func hold(_ name: String) {
        self.held.insert(name)
    }

    package func release(_ name: String) {
        guard self.held.remove(name) != nil else { return }
        self.peers[name]?.incoming?.resume()
    }

    /// Whether there are peers, and this node and all of them have caught up with each other.
    var isInSync: Bool { !self.peers.isEmpty && self.peers.values.allSatisfy(\.isInSync) }

    // MARK: Incoming links

    /// Decides whether to accept a link.
    ///
    /// - Returns: the response to the hello, and the peer if it is accepted.
    func admit(_ hello: LinkHello, link: IncomingLink) -> (LinkHelloResponse, LinkPeer?) {
        var response = LinkHelloResponse(
            decision: .accepted,
            name: self.configuration.name,
            epoch: self.configuration.epoch,
            frameBytesMax: UInt32(clamping: self.configuration.frameBytesMax)
        )
        self.noteLinkedCount(of: hello)
        if let admission = self.admission, admission.defersLinks, hello.target == self.configuration.name {
            admission.helloDeferred(hello)
            // The initiator retries soon.
            response.decision = .unknownMember
            return (response, nil)
        }
        let peer = self.peers[hello.origin]
        response.decision = self.decision(hello, peer)
        if response.decision == .accepted, self.admission?.mustWait(hello) == true {
            response.decision = .unknownMember
        }
        guard response.decision == .accepted, let peer, let version = hello.commonVersion() else {
            return (response, nil)
        }
        var accepting = response
        accepting.version = version
        accepting.compression = hello.compressionOffered & 1 == 1 ? .zstd : .none
        guard hello.lane == LinkProtocol.messageLane else { return (accepting, peer) }
        guard let sequence = peer.receiver.onHello(stream: hello.stream) else {
            response.decision = .wrongStream
            return (response, nil)
        }
        // The peer will retransmit whatever the older connection has not read.
        peer.incoming?.close(.superseded)
        peer.incoming = link
        peer.table.onDisconnected()
        peer.retainedSync.onDisconnected()
        accepting.sequence = sequence
        accepting.tableSequence = peer.table.sequence
        accepting.connectionSerial = peer.connections.serial
        return (accepting, peer)
    }

    private func decision(_ hello: LinkHello, _ peer: LinkPeer?) -> LinkHelloResponse.Decision {
        if hello.commonVersion() == nil { return .noCommonVersion }
        if self.isStopping { return .stopping }
        if hello.target != self.configuration.name || hello.targetEpoch != self.configuration.epoch {
            return .wrongTarget
        }
        if self.admission?.hasRetiredData(NodeID(name: hello.origin, epoch: hello.originEpoch)) == true {
            return .retiredData
        }
        guard let peer, hello.originEpoch <= peer.epoch else { return .unknownMember }
        if hello.originEpoch < peer.epoch { return .staleOrigin }
        let isReplication = hello.lane == LinkProtocol.replicationLane && self.replicationReceiver != nil
        return hello.lane == LinkProtocol.messageLane || isReplication ? .accepted : .wrongStream
    }

    /// A batch from a member is stored. The link on which it arrived may have closed since.
    func onStored(first: UInt64, _ position: PeerPosition) {
        if let peer = self.peers[position.name], peer.epoch == position.epoch {
            peer.receiver.onStored(first: first, stream: position.stream)
            peer.incoming?.onStored(count: Int(position.sequence + 1 - first))
        } else if self.absentPeers[position.name]?.epoch == position.epoch {
            self.absentPeers[position.name]?.receiver.onStored(first: first, stream: position.stream)
        }
    }

    /// A connection's initiator has been identified as a member, or the connection is closed. It no longer counts as
    /// unauthenticated.
    func onIdentified(_ source: HandshakeLimit.Source) {
        self.handshakes.onClosed(source)
    }

    func onIncomingClosed(_ link: IncomingLink) {
        self.incoming[link.number] = nil
        self.retainedFetcher.onClosed(link)
    }

    // MARK: Time

    private func onHeartbeat() {
        let now = self.loop.now
        for peer in self.peers.values { peer.outgoing.onHeartbeat(now: now) }
        for link in self.incoming.values { link.onTick(now: now) }
        for (name, peer) in self.absentPeers where peer.until <= now { self.forgetPermanently(name, peer) }
        self.lifecycle?.onHeartbeat(now: now)
    }

}

@available(*, unavailable)
extension LinkHub: Sendable {}

extension SocketAddress {
    /// The address at which a process on the same host reaches a listener on this address, which may be a wildcard.
    fileprivate var reachable: SocketAddress {
        let loopback = ["0.0.0.0": "127.0.0.1", "::": "::1"]
        guard let ip = self.ipAddress.flatMap({ loopback[$0] }), let port = self.port else { return self }
        return (try? SocketAddress(ipAddress: ip, port: port)) ?? self
    }
}
