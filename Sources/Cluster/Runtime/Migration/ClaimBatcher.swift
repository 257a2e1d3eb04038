import DunlinClusterCore
import LocalBroker
import NIOCore

/// Sends claims and their responses in batches, as `ClaimPacer` and `ClaimBatch` decide.
///
/// Owned by the link loop.
final class ClaimBatcher {
    private typealias Pacer = ClaimPacer<MigrationShell.PendingClaim>

    private unowned let shell: MigrationShell
    private var pacer: Pacer = Pacer()
    /// The claims that the core has started. The batch is sent before any other action of the core is carried out.
    private var batch: ClaimBatch = ClaimBatch()
    private var isCollecting: Bool = false
    private var lastNumber: UInt64 = 0
    private var isTimerArmed: Bool = false

    init(_ shell: MigrationShell) {
        self.shell = shell
    }

    var isEmpty: Bool { self.pacer.isEmpty }

    var violatedInvariant: String? {
        self.isEmpty ? nil : self.pacer.violatedInvariant(load: self.load, now: self.shell.loop.now)
    }

    private var load: Pacer.Load {
        let awaited: Int = self.shell.core.claims[self.lastNumber]?.awaited.count ?? 0
        return Pacer.Load(peers: self.shell.hub.peers.count, awaited: awaited)
    }

    // MARK: This node's claims

    /// Starts a client's claim, now or with the next batch.
    func add(_ pending: MigrationShell.PendingClaim) {
        let clientID: String = pending.claim.clientID
        let now: NIODeadline = self.shell.loop.now
        self.shell.expedite(clientID)
        guard self.pacer.holds(pending, of: clientID, load: self.load, now: now) else {
            return self.collect { self.shell.startOrQueue(pending) }
        }
        self.startDue(now: now)
    }

    func take(_ clientID: String) -> MigrationShell.PendingClaim? { self.pacer.take(clientID) }

    /// Runs `body`, and sends all claims that it starts in one batch.
    func collect(_ body: () -> Void) {
        self.isCollecting = true
        body()
        self.isCollecting = false
        if !self.batch.claims.isEmpty { self.shell.carryOut([]) }
    }

    /// Carries out the actions with which the core has started a claim.
    func onStarted(_ number: UInt64, _ actions: [MigrationCore.Action]) {
        self.lastNumber = number
        if self.isCollecting {
            if self.batch.add(actions) { return }
            self.flush()
            if self.batch.add(actions) { return }
        }
        self.shell.carryOut(actions)
    }

    func flush() {
        guard !self.batch.claims.isEmpty else { return }
        let batch: ClaimBatch = exchange(&self.batch, with: ClaimBatch())
        let body: ByteBuffer = MigrationMessage.claims(batch.claims.map(self.shell.withCopyFlags)).encode()
        for peer in batch.peers { self.shell.hub.send(control: body, to: peer) }
    }

    private func startDue(now: NIODeadline) {
        let due: [MigrationShell.PendingClaim] = self.pacer.takeDue(load: self.load, now: now)
        if !due.isEmpty { self.collect { for pending in due { self.shell.startOrQueue(pending) } } }
        guard !self.isTimerArmed, let deadline = self.pacer.nextDeadline(load: self.load, now: now) else { return }
        self.isTimerArmed = true
        self.shell.loop.assumeIsolated().scheduleTask(deadline: deadline) { [weak self] in
            guard let self else { return }
            self.isTimerArmed = false
            self.startDue(now: self.shell.loop.now)
        }
    }

    // MARK: Peers' claims

    /// Sends one response for each run of consecutive claims that do not concern this node, and passes the other claims
    /// to the migration shell.
    func onClaims(_ claims: [MigrationMessage.Claim], from peer: String) throws(LinkError) {
        let shell: MigrationShell = self.shell
        let node: NodeID? = shell.core.id(of: peer)
        // Record the claims' epochs before looking up their sessions, so that a client that connects to another shard
        // after the lookup gets a higher epoch.
        shell.broker.observeEpoch(claims.reduce(0) { max($0, $1.epoch) })
        var unrelated: [UInt64] = []
        for claim in claims {
            if let node, Self.isUnrelated(claim, to: shell), shell.core.takeUnrelatedClaim(claim, from: node) {
                shell.reportReplicas(claim, peer)
                unrelated.append(claim.number)
            } else {
                self.respond(exchange(&unrelated, with: []), to: peer, flushes: false)
                try shell.onMessage(.claim(claim), from: peer)
            }
        }
        // The responses share a write with this node's own claims only if those are due now. Waiting for a later batch
        // would make this node appear unresponsive.
        let sharesWrite: Bool = !self.pacer.isEmpty && self.pacer.isDue(load: self.load, now: shell.loop.now)
        self.respond(unrelated, to: peer, flushes: !sharesWrite)
    }

    private static func isUnrelated(_ claim: MigrationMessage.Claim, to shell: MigrationShell) -> Bool {
        // The session is checked first, because one that is ending on another shard may still publish a will.
        !claim.isTransfer && shell.replicatedClients == nil
            && !shell.broker.hasSession(of: claim.clientID) && !shell.broker.hasRecentWill(of: claim.clientID)
    }

    private func respond(_ numbers: [UInt64], to peer: String, flushes: Bool) {
        guard !numbers.isEmpty else { return }
        let message: MigrationMessage = .noSessions(claims: numbers)
        self.shell.hub.send(control: message.encode(), to: peer, isLasting: message.isLasting, flushes: flushes)
    }
}

@available(*, unavailable)
extension ClaimBatcher: Sendable {}
