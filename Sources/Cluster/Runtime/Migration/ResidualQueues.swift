import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore
import Support

/// Holds the residual queues of sessions that have left this node, until their messages are safe elsewhere.
///
/// A lagging peer (see `LaggingPeerTracker`) forgets its messages once this node has acknowledged them, although their
/// session is no longer here. If the session is stored, this node therefore stores its non-shared subscriptions and its
/// backlog as a *residual queue*, which is replicated like a session.
///
/// Each forwarded backlog is one *chunk*. The destination responds to every nonempty one with `residualStored`, and the
/// chunk is deleted once it is confirmed. It moves to the outbox instead if it is refused, if the destination has ended
/// or failed over, or if the link has been up for 30 s without a response (`ResidualDelivery`). A session accepts such
/// redirected messages even before their sender's marker, if they have identities.
///
/// A client can have several residual queues. After a restart or failover, the broker loads the client's latest
/// ordinary session, or else its latest residual queue, and appends the messages of the others. A residual queue is no
/// longer loaded once the session expiry interval plus one hour has passed since the migration, or since its backlog
/// began to arrive.
///
/// Owned by the link loop.
final class ResidualQueues {
    /// What identifies a backlog in control messages.
    private struct Address: Hashable {
        var key: ClaimKey
        var laggingPeer: NodeID?
    }

    private struct Chunk {
        let residualQueue: ResidualQueue
        /// The chunk's number in the residual queue.
        let number: Int
        let address: Address
        /// The process that the chunk was sent to, if any.
        let destination: NodeID?
        var delivery: ResidualDelivery
        var isInOutbox: Bool = false
    }

    private static let checkInterval: TimeAmount = .milliseconds(250)

    private unowned let shell: MigrationShell
    private var residualQueuesByClient: [String: [ResidualQueue]] = [:]
    /// The chunks by serial number, which follows the order of their messages.
    private var chunks: [Int: Chunk] = [:]
    private var serials: [Address: Int] = [:]
    private var lastSerial: Int = ResidualQueue.finalChunk
    private var isTimerArmed: Bool = false
    private var nextLimitWarning: NIODeadline = .distantPast

    init(_ shell: MigrationShell) {
        self.shell = shell
    }

    var isEmpty: Bool { self.residualQueuesByClient.isEmpty }
    var hasChunks: Bool { !self.chunks.isEmpty }

    func hasResidualQueue(of clientID: String) -> Bool { self.residualQueuesByClient[clientID] != nil }

    // MARK: Events

    /// Prepares the residual queue of a session that is about to leave. Call it before `DepartingSession.leave`.
    func willLeave(_ key: ClaimKey, keepsRoutes: Bool) {
        if self.shell.core.isAtResidualRouteLimit, self.shell.loop.now >= self.nextLimitWarning {
            self.nextLimitWarning = self.shell.loop.now + .minutes(1)
            self.shell.logger.warning(
                "too many sessions have migrated while a node is unreachable; further ones may miss its messages"
            )
        }
        guard keepsRoutes || self.shell.departing[key]?.hasResidual == true else { return }
        self.residualQueue(of: key)?.expectsBacklog = self.shell.core.awaitsBacklog(key)
    }

    /// Encodes a peer's backlog for the destination, and keeps a copy if the session has a residual queue.
    ///
    /// - Parameter isOrphaned: the destination has stopped or failed, so the copy must be redirected.
    func takeResidual(
        _ key: ClaimKey,
        of node: NodeID,
        isOrphaned: Bool = false,
        _ done: @escaping (ByteBuffer) -> Void
    ) {
        let residualQueue: ResidualQueue? = self.residualQueue(of: key)
        let destination: NodeID? = isOrphaned ? nil : self.shell.core.id(of: key.destination)
        let number: Int = self.nextSerial()
        self.shell.departing[key]?.takeResidual(chunk: number) { [weak self] image in
            if let residualQueue {
                self?.track(number, of: residualQueue, Address(key: key, laggingPeer: node), sentTo: destination)
            }
            done(image)
        }
    }

    func onResponse(_ key: ClaimKey, laggingPeer: NodeID, isStored: Bool) {
        guard let serial = self.serials[Address(key: key, laggingPeer: laggingPeer)], let chunk = self.chunks[serial]
        else {
            return
        }
        self.log(
            isStored ? "residual queue messages confirmed" : "residual queue messages refused",
            chunk.residualQueue,
            chunk.address
        )
        if isStored { self.delete(serial) } else { self.chunks[serial]?.delivery.onRefused() }
    }

    func onCleanStart(of clientID: String) {
        for residualQueue in self.residualQueuesByClient[clientID] ?? [] { residualQueue.deleteStored() }
    }

    // MARK: Residual queues

    /// The residual queue of a departing session, created on first use; nil if this cluster keeps none.
    func residualQueue(of key: ClaimKey) -> ResidualQueue? {
        guard let session = self.shell.departing[key] else { return nil }
        guard session.residualQueue == nil, self.shell.keepsResidualQueues else { return session.residualQueue }
        let residualQueue: ResidualQueue = session.makeResidualQueue()
        let address: Address = Address(key: key, laggingPeer: nil)
        residualQueue.onFinalChunk = { [weak self] in
            self?.track(ResidualQueue.finalChunk, of: $0, address, sentTo: nil)
        }
        residualQueue.onEnded = { [weak self] in self?.remove($0, address) }
        self.residualQueuesByClient[residualQueue.clientID, default: []].append(residualQueue)
        self.log("residual queue created", residualQueue, address)
        return residualQueue
    }

    private func remove(_ residualQueue: ResidualQueue, _ address: Address) {
        self.log("residual queue ended", residualQueue, address)
        let others: [ResidualQueue] = self.residualQueuesByClient[residualQueue.clientID, default: []].filter {
            $0 !== residualQueue
        }
        self.residualQueuesByClient[residualQueue.clientID] = others.isEmpty ? nil : others
    }

    // MARK: Chunks

    private func nextSerial() -> Int {
        self.lastSerial += 1
        return self.lastSerial
    }

    private func track(_ number: Int, of residualQueue: ResidualQueue, _ address: Address, sentTo destination: NodeID?)
    {
        guard residualQueue.holds(number) else { return }
        let serial: Int = self.nextSerial()
        self.chunks[serial] = Chunk(
            residualQueue: residualQueue,
            number: number,
            address: address,
            destination: destination,
            delivery: ResidualDelivery(sentAt: self.shell.loop.now)
        )
        if destination != nil {
            self.serials[address] = serial
            self.log("residual queue messages forwarded", residualQueue, address)
        }
        self.setTimer()
    }

    private func delete(_ serial: Int) {
        guard let chunk = self.chunks.removeValue(forKey: serial) else { return }
        if self.serials[chunk.address] == serial { self.serials[chunk.address] = nil }
        chunk.residualQueue.confirm(chunk.number)
    }

    private func setTimer() {
        guard !self.isTimerArmed, self.hasChunks, !self.shell.hub.isStopping else { return }
        self.isTimerArmed = true
        self.shell.loop.assumeIsolated().scheduleTask(in: Self.checkInterval) { [weak self] in
            guard let self, !self.shell.hub.isStopping else { return }
            self.isTimerArmed = false
            self.checkChunks()
            self.setTimer()
        }
    }

    private func checkChunks() {
        for serial in self.chunks.keys.sorted() {
            guard var chunk = self.chunks[serial], chunk.residualQueue.holds(chunk.number) else {
                self.delete(serial)
                continue
            }
            // The migration may be rolled back until the session has left.
            guard chunk.residualQueue.hasLeft else { continue }
            let destination: ResidualDelivery.Destination = self.state(of: chunk.destination)
            let hasFailed: Bool = chunk.delivery.hasFailed(destination, now: self.shell.loop.now)
            self.chunks[serial] = chunk
            if hasFailed, !chunk.isInOutbox { self.moveToOutbox(chunk, serial) }
        }
    }

    private func moveToOutbox(_ chunk: Chunk, _ serial: Int) {
        guard let outbox: OutboxCoordinator = self.shell.failover.outbox else { return }
        self.log("residual queue messages redirected", chunk.residualQueue, chunk.address)
        self.chunks[serial]?.isInOutbox = true
        let own: NodeID = self.shell.hub.process
        outbox.redirect(chunk.residualQueue.records(of: chunk.number), of: own, isOrphaned: true)
        outbox.whenStored { [weak self] in self?.delete(serial) }
    }

    private func state(of destination: NodeID?) -> ResidualDelivery.Destination {
        guard let destination, self.shell.core.isKnown(destination), !self.shell.failover.hasFailedOver(destination)
        else { return .lost }
        return self.shell.hub.peers[destination.name]?.outgoing.phase == .up ? .linked : .unlinked
    }

    private func log(_ event: String, _ residualQueue: ResidualQueue, _ address: Address) {
        guard self.shell.logger.logLevel <= .debug else { return }
        var metadata: Logger.Metadata = [
            "client": "\(residualQueue.clientID.logged)",
            "peer": "\(address.key.destination.nodeDisplayName)",
            "claim": "\(address.key.number)",
        ]
        if let laggingPeer = address.laggingPeer { metadata["origin"] = "\(laggingPeer.name.nodeDisplayName)" }
        self.shell.logger.debug("\(event)", metadata: metadata)
    }
}

@available(*, unavailable)
extension ResidualQueues: Sendable {}
