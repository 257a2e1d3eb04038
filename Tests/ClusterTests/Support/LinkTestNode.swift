import Logging
import NIOCore
import NIOPosix
import Synchronization
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// A node that has links but no broker. It records the calls that the links would make to a broker.
///
/// Everything but `state` is owned by its link loop.
final class LinkTestNode: LinkHost, LinkObserver, FailoverObserver {
    /// The observations that a test can inspect.
    struct Seen {
        var numbers: [(number: UInt64, qos: UInt8)] = []
        var messages = 0
        var dismissed: [String] = []
        /// The expiry times of the received messages that have one.
        var expiries: [UInt64] = []
        var routes: [String: [String: UInt8]] = [:]
        var retained: [UInt64] = []
        /// The most parts of retained messages that were sent in one turn of the loop.
        var partsInTurnMax = 0
        var dead: [String] = []
        var congested: [Bool] = []
        var linked: [String: Bool] = [:]
        var detached: [String] = []
        var lost: [String] = []
        /// The bytes of share group messages that were redispatched because their peer was gone.
        var redispatched = 0
        /// For each peer, the number of messages that it has acknowledged or will never get.
        var finished: [String: UInt64] = [:]
        /// The last position that a link asked to store.
        var position: PeerPosition?
        var controls: [String] = []
        var linkChanges: [String] = []
    }

    let seen = Mutex(Seen())
    var keepsNumbers = true
    /// Whether incoming messages wait to be stored. `unstored` holds the callbacks that report them as stored.
    var storesLater = false
    var unstored: [() -> Void] = []
    var peers: [String: PeerOutlet] = [:]
    /// The retained messages, each modelled as a number. Its bucket is that number modulo 256.
    var retained: Set<UInt64> = []
    private var partsInTurn = 0
    /// Called after each control message.
    var onControlTaken: () -> Void = {}

    /// The observations so far. Read this on the link loop.
    var seenSoFar: Seen {
        var seen = self.seen.withLock { $0 }
        seen.finished = self.peers.mapValues(\.finished).filter { $0.value > 0 }
        return seen
    }

    // MARK: Peers

    func attach(peer name: String) -> PeerOutlet {
        let peer = PeerOutlet(name: name, slot: PeerSlot(self.peers.count))
        self.peers[name] = peer
        return peer
    }

    func detach(_ peer: PeerOutlet) {
        self.seen.withLock {
            $0.detached.append(peer.name)
            $0.routes[peer.name] = nil
        }
    }

    func setAbsent(_ peer: PeerOutlet, _ isAbsent: Bool) {}

    func setLinked(_ peer: PeerOutlet, _ isLinked: Bool) {
        self.seen.withLock { $0.linked[peer.name] = isLinked }
    }

    let pressuredFilters: [PressuredFilter] = []

    func setPressure(_ filters: [PressuredFilter], of peer: PeerOutlet) {}

    func completedJobs(after serial: inout UInt64, countMax: Int) -> [UInt64] { [] }

    func noteCompletedJobs(_ jobs: [UInt64]) {}

    func hasNewWaitingPublisher(after announced: inout NIODeadline, now: NIODeadline) -> Bool { false }

    func noteWaitingPublisher(now: NIODeadline) {}

    func hasNewWriteRequest(after announced: inout UInt64) -> Bool { false }

    func noteWriteRequest() {}

    func verifiedPasswords(after serial: inout UInt64, countMax: Int) -> [UInt128] { [] }

    func noteVerifiedPasswords(_ digests: [UInt128]) {}

    func setCongested(_ peer: PeerOutlet, _ isCongested: Bool) {
        self.seen.withLock { $0.congested.append(isCongested) }
    }

    func applyRoutes(_ changes: [TableChange], of peer: PeerOutlet) {
        self.seen.withLock { seen in
            for change in changes {
                seen.routes[peer.name, default: [:]][String(decoding: change.filter, as: UTF8.self)] = change.interest
            }
        }
    }

    func replaceRoutes(_ all: [TableChange], of peer: PeerOutlet) {
        self.seen.withLock { $0.routes[peer.name] = [:] }
        self.applyRoutes(all, of: peer)
    }

    func publish(
        _ batch: RecordBatch,
        from peer: PeerOutlet,
        routed: RoutedBatch?,
        position: PeerPosition?,
        stored: @escaping () -> Void
    ) -> Bool {
        let keepsNumbers = self.keepsNumbers
        self.seen.withLock { seen in
            if let position { seen.position = position }
            seen.messages += batch.count
            if keepsNumbers { seen.numbers += TestRecord.numbers(in: batch) }
            seen.expiries += TestRecord.expiries(in: batch)
        }
        guard self.storesLater else { return true }
        self.unstored.append(stored)
        return false
    }

    func redispatch(_ records: ByteBuffer) {
        self.seen.withLock { $0.redispatched += records.readableBytes }
    }

    func confirmDead(name: String, epoch: UInt64) {
        self.seen.withLock { $0.dead.append("\(name)@\(epoch)") }
    }

    // MARK: Retained messages and time

    var retainedCount: Int { self.retained.count }

    /// Fixed clock readings that replace the real time.
    var clocksSet: LinkClocks?

    let wills = WillRegistry()

    func connections(after serial: UInt64, countMax: Int, selection: ConnectionSelection) -> ConnectionPage? {
        self.wills.page(after: serial, countMax: countMax, selection: selection)
    }

    func noteConnections(_ connections: [AcceptedConnection], source: ConnectionPosition) {
        self.wills.note(connections, source: source, nowSeconds: 0)
    }

    var clocks: LinkClocks {
        let now = NIODeadline.now().uptimeNanoseconds / 1_000_000
        return self.clocksSet ?? LinkClocks(monotonic: now, wall: now)
    }

    func retainedDigests() -> [UInt64] {
        var digests = Array(repeating: UInt64(0), count: LinkProtocol.retainedBuckets)
        for value in self.retained {
            digests[Int(value % 256)] ^= TableDigest.hash(
                filter: withUnsafeBytes(of: value, Array.init),
                interest: 0
            )
        }
        return digests
    }

    /// Supplies retained messages, three at a time.
    final class Source: RetainedSource {
        private var values: ArraySlice<UInt64>
        private let onPart: () -> Void

        init(_ values: [UInt64], onPart: @escaping () -> Void) {
            self.values = values[...]
            self.onPart = onPart
        }

        func next(bytesMax: Int, recordBytesMax: Int) -> RetainedPart {
            self.onPart()
            var records = ByteBuffer()
            let part = self.values.prefix(3)
            for value in part { TestRecord.append(number: value, qos: 1, to: &records) }
            self.values = self.values.dropFirst(3)
            return RetainedPart(count: part.count, records: records, isLast: self.values.isEmpty)
        }
    }

    func retained(inBuckets buckets: [Int]) -> any RetainedSource {
        Source(self.retained.filter { buckets.contains(Int($0 % 256)) }) {
            if self.partsInTurn == 0 {
                MultiThreadedEventLoopGroup.currentEventLoop?.assumeIsolated().execute { self.partsInTurn = 0 }
            }
            self.partsInTurn += 1
            self.seen.withLock { $0.partsInTurnMax = max($0.partsInTurnMax, self.partsInTurn) }
        }
    }

    /// This node has no replicas.
    func whenWrittenLocally(_ done: @escaping () -> Void) {}

    func applyRetained(_ batch: RecordBatch, from peer: String) {
        for (number, _) in TestRecord.numbers(in: batch) { self.retained.insert(number) }
        let all = self.retained.sorted()
        self.seen.withLock { $0.retained = all }
    }

    // MARK: Link observer

    func attached(peer: String, slot: PeerSlot) {}
    func detached(peer: String) {}
    func memberKnown(_ peer: String, epoch: UInt64) {}
    func tableAdvanced(peer: String, to sequence: UInt64) {}

    func memberLost(_ peer: String) {
        self.seen.withLock { $0.lost.append(peer) }
    }

    func replicaPromoted(_ name: String, of primary: NodeID) {}

    var isMerging: Bool { false }
    var isAdopting: Bool { false }
    var isForwarding: Bool { false }

    func sessionsMigrated(from primary: NodeID) {}

    func promotedReplicaDismissed(_ name: String) {
        self.seen.withLock { $0.dismissed.append(name) }
    }

    func linkChanged(peer: String, isUp: Bool) {
        self.seen.withLock { $0.linkChanges.append(isUp ? "+\(peer)" : "-\(peer)") }
    }

    func onControl(_ body: ByteBuffer, from peer: String) throws(LinkError) {
        self.seen.withLock { $0.controls.append("\(String(buffer: body)) after \($0.numbers.count)") }
        self.onControlTaken()
    }
}

@available(*, unavailable)
extension LinkTestNode: Sendable {}

/// The delegates that `RunningNode.start` installs.
extension LinkHub {
    var requests: PeerRequests {
        guard let requests = self.requestHandler as? PeerRequests else { preconditionFailure("no request handler") }
        return requests
    }

    var failover: FailoverCoordinator { self.requests.failover }
}

/// A running node with links, used from a test.
struct RunningNode: Sendable {
    private let group: MultiThreadedEventLoopGroup
    let loop: any EventLoop
    private let bound: NIOLoopBound<(LinkTestNode, LinkHub)>
    let address: SocketAddress

    static func start(
        _ name: String,
        epoch: UInt64 = 1,
        port: Int = 0,
        log: LogLines? = nil,
        configure: @Sendable (inout LinkConfiguration) -> Void = { _ in }
    ) async throws -> RunningNode {
        let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
        let loop = group.next()
        var configuration = LinkConfiguration(name: name, epoch: epoch)
        configuration.heartbeatInterval = .milliseconds(100)
        configure(&configuration)
        let final = configuration
        let (bound, address) = try await loop.flatSubmit {
            let node = LinkTestNode()
            var logger = log?.logger ?? Logger(label: name)
            if log == nil { logger.logLevel = .critical }
            let hub = LinkHub(loop: loop, configuration: final, host: node, logger: logger)
            hub.observer = node
            let failover = FailoverCoordinator(hub) { _ in }
            _ = PeerRequests(failover)
            failover.observer = node
            let bound = NIOLoopBound((node, hub), eventLoop: loop)
            return hub.listen(host: "127.0.0.1", port: port).map { (bound, $0) }
        }.get()
        return RunningNode(group: group, loop: loop, bound: bound, address: address)
    }

    private init(
        group: MultiThreadedEventLoopGroup,
        loop: any EventLoop,
        bound: NIOLoopBound<(LinkTestNode, LinkHub)>,
        address: SocketAddress
    ) {
        self.group = group
        self.loop = loop
        self.bound = bound
        self.address = address
    }

    func run<Result: Sendable>(
        _ body: @escaping @Sendable (LinkTestNode, LinkHub) throws -> Result
    ) async throws
        -> Result
    {
        try await self.loop.submit { try body(self.bound.value.0, self.bound.value.1) }.get()
    }

    /// Gives direct access to the hub, for calls that return a future. Call this on the link loop.
    func hub<Result>(_ body: (LinkHub) -> Result) -> Result { body(self.bound.value.1) }

    func meet(_ name: String, epoch: UInt64 = 1, at address: SocketAddress) async throws {
        try await self.run { _, hub in hub.memberAlive(name: name, epoch: epoch, address: address) }
    }

    /// Collects records for a peer, as the broker would within one tick.
    func publish(_ records: ByteBuffer, count: Int, to peer: String) async throws {
        try await self.run { node, _ in
            guard let peer = node.peers[peer] else { return }
            peer.pending.writeImmutableBuffer(records)
            peer.pendingCount += count
            peer.onPending?()
        }
    }

    /// Publishes the records to every peer for which messages are being collected.
    func publishToAll(_ records: ByteBuffer, count: Int) async throws {
        let names = try await self.run { node, _ in node.peers.filter { $0.value.onPending != nil }.keys.sorted() }
        for name in names { try await self.publish(records, count: count, to: name) }
    }

    func seen() async throws -> LinkTestNode.Seen {
        try await self.run { node, _ in node.seenSoFar }
    }

    func statistics() async throws -> [LinkStatistics] {
        try await self.run { _, hub in hub.statistics }
    }

    func status() async throws -> ClusterStatus {
        try await self.loop.flatSubmit { self.bound.value.1.status() }.get()
    }

    func gather(within timeout: TimeAmount) async throws -> [CheckResponse] {
        try await self.loop.flatSubmit { self.bound.value.1.requests.gatherReports(within: timeout) }.get()
    }

    func send(_ request: ByteBuffer, within timeout: TimeAmount) async throws -> [PeerResponse] {
        try await self.loop.flatSubmit { self.bound.value.1.requests.query(request, of: nil, within: timeout) }.get()
    }

    /// Waits for a condition, which is checked on the loop.
    func wait(
        for condition: @escaping @Sendable (LinkTestNode.Seen, [LinkStatistics]) -> Bool
    ) async throws -> Bool {
        try await eventually {
            try await self.run { node, hub in condition(node.seenSoFar, hub.statistics) }
        }
    }

    /// Waits for a condition on the hub, which is checked on the loop.
    func waitForHub(_ condition: @escaping @Sendable (LinkHub) -> Bool) async throws -> Bool {
        try await eventually { try await self.run { _, hub in condition(hub) } }
    }

    func stop() async throws {
        try await self.loop.flatSubmit { self.bound.value.1.stop() }.get()
        try await self.group.shutdownGracefully()
    }
}
