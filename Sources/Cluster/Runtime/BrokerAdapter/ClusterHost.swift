import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore
import Support

/// Implements `LinkHost` with the broker.
///
/// Owned by the link loop.
final class ClusterHost: LinkHost {
    private let broker: Broker
    private let logger: Logger
    private let onDead: (String, UInt64) -> Void
    /// For a promoted replica, the retained messages of its host; nil for any other broker.
    private let sharedRetained: RetainedStore?
    /// Called once, before the first peer is attached.
    var onFirstPeer: (() -> Void)?
    weak var outbox: OutboxCoordinator?

    init(
        broker: Broker,
        sharedRetained: RetainedStore? = nil,
        logger: Logger,
        onDead: @escaping (String, UInt64) -> Void
    ) {
        self.broker = broker
        self.sharedRetained = sharedRetained
        self.logger = logger
        self.onDead = onDead
        broker.enableWillOrdering(hostRetained: sharedRetained)
    }

    private var retained: RetainedStore { self.sharedRetained ?? self.broker.retained }

    // MARK: Peers

    func attach(peer name: String) -> PeerOutlet {
        self.onFirstPeer.take()?()
        if let parked: PeerOutlet = self.outbox?.parkedOutlet(of: name) { return parked }
        let outlet: PeerOutlet = self.broker.attachPeer(name: name)
        self.outbox?.onAttached(outlet)
        return outlet
    }

    func detach(_ peer: PeerOutlet) {
        guard self.outbox?.retains(peer) != true else { return }
        self.broker.detachPeer(peer.slot)
        self.outbox?.onDetached(peer)
    }

    func setAbsent(_ peer: PeerOutlet, _ isAbsent: Bool) {
        self.broker.setAbsent(peer, isAbsent)
    }

    func setLinked(_ peer: PeerOutlet, _ isLinked: Bool) {
        peer.lane?.isLinked = isLinked
        self.broker.setLinked(peer.slot, isLinked)
    }

    func setCongested(_ peer: PeerOutlet, _ isCongested: Bool) {
        self.broker.setCongested(peer.slot, isCongested)
    }

    var pressuredFilters: [PressuredFilter] { self.broker.pressuredFilters }

    func setPressure(_ filters: [PressuredFilter], of peer: PeerOutlet) {
        self.broker.setPressure(filters, of: peer.slot)
    }

    func completedJobs(after serial: inout UInt64, countMax: Int) -> [UInt64] {
        self.broker.completedJobs(after: &serial, countMax: countMax)
    }

    func noteCompletedJobs(_ jobs: [UInt64]) {
        self.broker.noteCompletedJobs(jobs)
    }

    func hasNewWaitingPublisher(after announced: inout NIODeadline, now: NIODeadline) -> Bool {
        self.broker.hasNewWaitingPublisher(after: &announced, now: now)
    }

    func noteWaitingPublisher(now: NIODeadline) {
        self.broker.noteWaitingPublisherAtPeer(now: now)
    }

    func hasNewWriteRequest(after announced: inout UInt64) -> Bool { self.broker.hasNewWriteRequest(after: &announced) }

    func noteWriteRequest() { self.broker.noteWriteRequestOfPeer() }

    func verifiedPasswords(after serial: inout UInt64, countMax: Int) -> [UInt128] {
        self.broker.verifiedPasswords(after: &serial, countMax: countMax)
    }

    func noteVerifiedPasswords(_ digests: [UInt128]) {
        self.broker.noteVerifiedPasswords(digests)
    }

    func applyRoutes(_ changes: [TableChange], of peer: PeerOutlet) {
        self.outbox?.onRoutes(changes, areAll: false)
        self.broker.applyPeerRoutes(peer.slot, changes.map(RouteChange.init))
    }

    func replaceRoutes(_ all: [TableChange], of peer: PeerOutlet) {
        let routes = all.map { entry in
            var route = RouteChange(entry)
            if peer.isAbsent, entry.isShared {
                // Prefer the group's members on other nodes to those of an absent peer.
                route.interest?.online = 0
                route.interest?.offline = .unreachable
            }
            return route
        }
        self.outbox?.onRoutes(all, areAll: true)
        self.broker.replacePeerRoutes(peer.slot, routes)
    }

    func whenRoutesAreStored(_ done: @escaping () -> Void) {
        if let outbox { outbox.routes.whenWritten(done) } else { done() }
    }

    func publish(
        _ batch: RecordBatch,
        from peer: PeerOutlet,
        routed: RoutedBatch?,
        position: PeerPosition?,
        stored: @escaping () -> Void
    ) -> Bool {
        let (count, areStored) = batch.records.withUnsafeReadableBytes {
            self.broker.publishFromPeer(peer.slot, $0, routed: routed, position: position, stored: stored)
        }
        guard count < batch.count else { return areStored }
        self.logger.warning(
            "cannot decode messages from a peer; dropping them",
            metadata: ["peer": "\(peer.name.nodeDisplayName)", "count": "\(batch.count - count)"]
        )
        return areStored
    }

    func redispatch(_ records: ByteBuffer) {
        if let outbox, outbox.isDurable { outbox.reassign(records) } else { self.broker.redispatch(records) }
    }

    func confirmDead(name: String, epoch: UInt64) {
        self.logger.notice(
            "peer process has exited",
            metadata: ["peer": "\(name.nodeDisplayName)", "epoch": "\(epoch)"]
        )
        self.onDead(name, epoch)
    }

    // MARK: Client connections

    func connections(after serial: UInt64, countMax: Int, selection: ConnectionSelection) -> ConnectionPage? {
        self.broker.connections(after: serial, countMax: countMax, selection: selection)
    }

    func noteConnections(_ connections: [AcceptedConnection], source: ConnectionPosition) {
        self.broker.noteConnections(connections, source: source)
    }

    // MARK: Retained messages

    var retainedCount: Int { self.retained.count }

    func retainedDigests() -> [UInt64] {
        // Computing the digests removes expired messages. A promoted replica passes 0, because it uses its primary's
        // clock, which does not apply to its host's store.
        let now = self.sharedRetained == nil ? self.broker.nowMilliseconds : 0
        return self.retained.digests(nowMilliseconds: now)
    }

    func retained(inBuckets buckets: [Int]) -> any RetainedSource {
        // A promoted replica sends no retained messages: it shares its host's store, and the host sends them.
        BucketSource(store: self.retained, buckets: self.sharedRetained == nil ? buckets : [])
    }

    func applyRetained(_ batch: RecordBatch, from peer: String) {
        // A promoted replica shares its host's store, and the host receives these messages too.
        guard self.sharedRetained == nil else { return }
        let unreadable = batch.records.withUnsafeReadableBytes { bytes in
            var unreadable = 0
            var offset = 0
            while let (length, size) = MessageRecord.readInteger(bytes, at: offset) {
                let record = UnsafeRawBufferPointer(rebasing: bytes[(offset + size)..<(offset + size + length)])
                if !self.broker.storeFromPeer(record) { unreadable += 1 }
                offset += size + length
            }
            return unreadable
        }
        guard unreadable > 0 else { return }
        self.logger.warning(
            "cannot decode retained messages from a peer; dropping them",
            metadata: ["peer": "\(peer.nodeDisplayName)", "count": "\(unreadable)"]
        )
    }

    func whenWrittenLocally(_ done: @escaping () -> Void) {
        self.broker.whenWrittenLocally(done)
    }

    // MARK: Time

    var clocks: LinkClocks {
        LinkClocks(monotonic: self.broker.nowMilliseconds, wall: self.broker.wallMilliseconds)
    }
}

@available(*, unavailable)
extension ClusterHost: Sendable {}
