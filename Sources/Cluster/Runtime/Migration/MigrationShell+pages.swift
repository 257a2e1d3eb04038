import DunlinClusterCore
import LocalBroker
import NIOCore

/// Connects paged transfers to the broker.
extension MigrationShell {
    /// Responds to a claim, with a paged transfer if the session's queue is too large to move inline.
    func respond(to key: ClaimKey, _ fenced: MigrationCore.Fenced) {
        guard case .held = fenced, let session = self.departing[key], session.canPage,
            !self.core.admitsInline(key, queuedBytes: session.queuedBytes)
        else { return self.carryOut(self.core.onFenced(key, fenced, now: self.loop.now)) }
        self.carryOut(self.core.onFencedForPaging(key, epoch: session.epoch, now: self.loop.now))
    }

    func perform(_ action: PageAction) {
        switch action {
        case .readHead(let key):
            self.readHead(key)
        case .readPage(let key, let bytes, let safeThrough):
            self.departing[key]?.release(through: safeThrough)
            self.readPage(key, bytes: bytes)
        case .resume(let key):
            guard let session = self.departing[key] else { return }
            let fenced: MigrationCore.Fenced = .held(
                epoch: session.epoch,
                subscriptions: session.subscriptions,
                earlier: session.earlierMigration
            )
            self.carryOut(self.core.onFenced(key, fenced, now: self.loop.now))
        case .open(let number, let source, let head):
            self.openPages(number, source, head)
        case .store(let number, let source, let page, let through):
            self.storePage(number, source, page, through: through)
        case .drop(let number, _, let failure):
            self.pagingLog.onEnd(.incoming(number), failure: failure.rawValue, now: self.loop.now)
            if let claim = self.claims[number] { self.broker.dropPages(claim) }
        }
    }

    /// Logs the end of a paged transfer if the action completes or cancels its migration.
    func notePagingEnd(_ action: MigrationCore.Action) {
        guard !self.pagingLog.isEmpty else { return }
        switch action {
        case .finish(let number, _, _):
            self.pagingLog.onEnd(.incoming(number), now: self.loop.now)
        case .leave(let key, _):
            self.pagingLog.onEnd(.outgoing(key), now: self.loop.now)
        case .send(.response(let number, .refused, _), let peer):
            let key: ClaimKey = ClaimKey(destination: peer, number: number)
            self.pagingLog.onEnd(.outgoing(key), failure: "the client has reconnected", now: self.loop.now)
        case .takeBack(let key):
            self.pagingLog.onEnd(.outgoing(key), failure: "the peer cancelled or is unresponsive", now: self.loop.now)
        default:
            break
        }
    }

    private func readHead(_ key: ClaimKey) {
        guard let session = self.departing[key], let clientID = self.core.outgoing[key]?.claim.clientID else {
            return
        }
        self.pagingLog.onStart(.outgoing(key), clientID: clientID, peer: key.destination, now: self.loop.now)
        // Pages may be deleted during the transfer only if it goes from a promoted replica to its host, because those
        // two share a disk and cannot fail separately.
        let isForHost: Bool = PromotedReplica.isHosted(self.hub.configuration.name, by: key.destination)
        let releases: Bool =
            isForHost && self.core.releasesPages(queuedBytes: session.queuedBytes, freeBytes: self.freeDiskBytes())
        session.head(releases: releases, lends: isForHost) { [weak self] head in
            guard let self else { return }
            self.carryOut(self.core.onHeadRead(key, head))
        }
        session.whenWanted { [weak self] in
            guard let self else { return }
            self.carryOut(self.core.onLocalClaim(key, now: self.loop.now))
        }
    }

    private func readPage(_ key: ClaimKey, bytes: Int) {
        self.departing[key]?.page(bytes: bytes) { [weak self] page, through, isCaughtUp in
            guard let self else { return }
            self.pagingLog.onPage(.outgoing(key), bytes: page.readableBytes, now: self.loop.now)
            self.carryOut(self.core.onPageRead(key, page, through: through, isCaughtUp: isCaughtUp))
        }
    }

    private func openPages(_ number: UInt64, _ source: String, _ head: ByteBuffer) {
        guard let claim = self.claims[number] else { return }
        self.pagingLog.onStart(.incoming(number), clientID: claim.clientID, peer: source, now: self.loop.now)
        // A claim that has waited behind another transfer continues only if its client is still connected. Otherwise
        // the queue would visit every node that the client had tried in the meantime.
        let requiresClient: Bool = claim.hasClient && self.core.wasHeldByPaging(claim.clientID)
        let shift: Int64 = self.hub.expiryShift(from: source)
        self.broker.openPages(claim, head: head, shift: shift, requiresClient: requiresClient) { [weak self] isOpen in
            guard let self else { return }
            self.carryOut(self.core.onPagesOpened(number, source: source, isAccepted: isOpen, now: self.loop.now))
        }
    }

    private func storePage(_ number: UInt64, _ source: String, _ page: ByteBuffer, through: UInt64) {
        guard let claim = self.claims[number] else { return }
        self.pagingLog.onPage(.incoming(number), bytes: page.readableBytes, now: self.loop.now)
        self.queue.onProgress(number, now: self.loop.now)
        let shift: Int64 = self.hub.expiryShift(from: source)
        self.broker.addPage(claim, page: page, through: through, shift: shift) { [weak self] safeThrough in
            guard let self else { return }
            self.carryOut(self.core.onPageStored(number, source: source, safeThrough: safeThrough, now: self.loop.now))
        }
    }
}
