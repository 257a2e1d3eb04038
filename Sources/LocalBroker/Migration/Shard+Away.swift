import NIOCore
import Protocol

/// When the session of an absent client ends and its will is due, by the broker's clock.
final class Absence: Sendable {
    /// Nil if the session does not end.
    let endsAt: UInt64?
    /// The will that waits for its delay.
    let will: StoredWill?
    let willDueAt: UInt64

    init(endsAt: UInt64?, will: StoredWill?, willDueAt: UInt64) {
        self.endsAt = endsAt
        self.will = will
        self.willDueAt = willDueAt
    }
}

/// Sessions that move while their clients are not connected.
extension Shard {
    var sessionsAway: [OfferedSession] {
        self.sessions.values.compactMap { session in
            guard session.phase == .present, session.connection == nil else { return nil }
            return OfferedSession(
                clientID: session.clientID.text,
                userName: session.state.userName?.text,
                epoch: session.state.epoch
            )
        }
    }

    func absence(of session: Session) -> Absence {
        Absence(
            endsAt: session.endDue == .distantFuture ? nil : self.time(of: session.endDue),
            will: session.delayedWill,
            willDueAt: session.willDue == .distantFuture ? 0 : self.time(of: session.willDue)
        )
    }

    /// A time of the loop's clock as one of `nowMilliseconds`, rounded up.
    private func time(of due: NIODeadline) -> UInt64 {
        due > self.now
            ? self.nowMilliseconds + UInt64((due - self.now).nanoseconds) / 1_000_000 + 1 : self.nowMilliseconds
    }

    /// A time of `nowMilliseconds` as one of the loop's clock.
    func due(at time: UInt64) -> NIODeadline {
        time > self.nowMilliseconds ? self.now + .milliseconds(Int64(clamping: time - self.nowMilliseconds)) : self.now
    }

    /// Keeps a session without a client, after a move or an attempt at one, for the time it has left.
    func keepAway(_ session: Session) {
        if session.state.provisional != nil { session.state.epoch = ProvisionalSession.epoch }
        guard let absence = session.state.absence.take() else { return self.onDisconnected(session, will: nil) }
        let postponedSeconds: UInt64 = session.state.postponedEndSeconds
        guard session.state.expirySeconds > 0 || postponedSeconds > 0 else {
            // The session ends now, and the will's delay with it. [MQTT-3.1.2-8]
            session.delayedWill = absence.will
            return self.onDisconnected(session, will: nil)
        }
        session.connection = nil
        session.disconnects += 1
        let expiry = (UInt64(session.state.expirySeconds) + postponedSeconds) * 1_000
        let left = absence.endsAt.map { min(max($0, self.nowMilliseconds) - self.nowMilliseconds, expiry) } ?? expiry
        session.since = self.wallTime(ago: expiry - left)
        self.storeSession(session, disconnectedAt: self.nowMilliseconds - min(expiry - left, self.nowMilliseconds))
        self.storeConfirmation(of: session)
        if let will = absence.will {
            session.delayedWill = will
            session.willDue = self.due(at: absence.willDueAt)
            session.noteWillPostponement()
            self.storeWill(will, of: session, dueAt: absence.willDueAt)
        }
        self.shrinkQueue(of: session)
        self.setAwayInGroups(session, true)
        if let endsAt = absence.endsAt { session.endDue = self.due(at: endsAt) }
        self.scheduleTimer(of: session)
    }

    /// Makes an empty session for one that another node gives away, and the claim that fills it.
    ///
    /// - Returns: nil if the client has a session here.
    func adopt(_ offered: OfferedSession) -> SessionClaim? {
        self.beginTick()
        let clientID = ClientID(text: offered.clientID)
        let userName = offered.userName.map { UserName($0) }
        guard let owner = self.shared.directory.claimFree(clientID, shard: self.index, userName: userName) else {
            return nil
        }
        let session = self.makeSession(clientID, owner: owner, phase: .arriving)
        let bound = NIOLoopBound(session, eventLoop: self.eventLoop)
        return SessionClaim(
            clientID: offered.clientID,
            userName: offered.userName,
            discards: false,
            // If the client connects anywhere meanwhile, that claim is higher and wins.
            epoch: offered.epoch,
            target: session.subscriberID,
            filters: [],
            isNew: true
        ) { shard, reply in shard.onAdopted(bound.value, userName, epoch: offered.epoch, reply) }
    }

    private func onAdopted(_ session: Session, _ userName: UserName?, epoch: UInt64, _ reply: ClaimReply) {
        for (index, state) in reply.states.enumerated() {
            if index == 0 { self.adopt(state, into: session) } else { self.unite(state, into: session) }
        }
        guard !reply.states.isEmpty else {
            // Another node has claimed it first.
            session.phase = .departing
            self.shared.directory.release(session.clientID, owner: session.owner)
            return self.retire(session, []) { self.forget($0) }
        }
        session.state.userName = userName
        session.state.epoch = epoch
        session.isUnstored = true
        session.wasSubscribed = true
        self.noteEarly(session)
        session.phase = .present
        self.shared.directory.settle(session.clientID, owner: session.owner)
        self.keepAway(session)
        self.storeEarly(session)
        self.shrinkQueue(of: session)
        self.onArrivalStored(session)
        self.whenStored(session, reply.onTaken)
        self.reconciler.review(session)
        self.goOn(withHeldHandOversOf: session)
    }

    /// The broker stops, and without storage its sessions end with it. Their wills are due then, whatever their delay.
    /// [MQTT-3.1.2-8]
    func publishDelayedWills() {
        for session in self.sessions.values {
            guard let will = session.delayedWill else { continue }
            session.delayedWill = nil
            self.publish(will, of: session)
        }
    }
}
