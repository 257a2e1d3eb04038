package import NIOCore

/// Decides when the wills that a promoted replica has published have reached the sessions of their subscribers.
///
/// A will must reach its subscribers before its client can publish again. For this purpose, a replica also contains the
/// non-persistent sessions that have a will, with an expiry of 0. A client continues as soon as the promoted replica
/// has responded to the claim for its session, and its new messages travel on other links than its will. The promoted
/// replica therefore defers its responses until it has completed these steps:
///
/// 1. It waits for the subscription tables of all members, and publishes the wills (`PromotedReplica.serve`).
/// 2. It waits until its peers have acknowledged the wills, and then sends them `barrier`.
/// 3. Each peer responds with `barrierPassed` when its migrating sessions have the wills too
///    (`MigrationCore+barriers.swift`).
/// 4. If a session had to wait for a backlog, it may have migrated again, so the barrier is repeated.
///
/// Steps 2 to 4 are one *round*, which ends after `roundTimeMax` in any case.
///
/// A value without I/O or clock. `WillBarrier` drives it.
package struct WillBarrierCore: Sendable {
    /// Asks peers to respond when their current migrations have finished.
    package struct Request: Hashable, Sendable {
        package var number: UInt64
        package var peers: Set<String>
    }

    private struct Round: Sendable {
        /// How many wills had been published when the round began.
        let wills: UInt64
        let deadline: NIODeadline
        /// Peers that have not responded; nil until they are asked.
        var awaited: Set<String>?
        /// Whether the barrier must be repeated, because a session had to wait for a backlog from the source of its
        /// migration. That session may since have migrated to a peer that had already responded.
        var needsRepeat = false
    }

    /// An unresponsive peer must not keep clients from their sessions for longer than this.
    package static let roundTimeMax = TimeAmount.seconds(1)

    /// How many wills have reached their subscribers.
    package private(set) var passed: UInt64 = 0
    private var round: Round?
    private var number: UInt64 = 0
    /// Clients that have received their sessions, and whose wills have therefore arrived. They are kept by hash, as in
    /// `HandedOffSessions`.
    private var served: Set<Int> = []

    package init() {}

    /// Whether the response to a claim waits for the wills. It does not wait if the client has already recovered its
    /// session and is migrating again. The round waits for that migration, so delaying the response would block both
    /// until the timeout.
    package func delays(_ claim: MigrationMessage.Claim, _ fenced: MigrationCore.Fenced) -> Bool {
        fenced != .none || claim.discards || !self.served.contains(claim.clientID.hashValue)
    }

    package mutating func onResponded(_ claim: MigrationMessage.Claim, _ fenced: MigrationCore.Fenced) {
        if case .held = fenced { self.served.insert(claim.clientID.hashValue) }
    }

    /// - Returns: whether the current round was waiting for this response.
    package mutating func onResponse(_ number: UInt64, wasLagging: Bool, from peer: String) -> Bool {
        guard number == self.number, self.round?.awaited?.remove(peer) != nil else { return false }
        if wasLagging { self.round?.needsRepeat = true }
        return true
    }

    /// Advances the round, and returns the request to send, if any. Call this method after each response, and at
    /// regular intervals while a claim is waiting.
    ///
    /// - Parameters:
    ///   - wills: how many wills have been published.
    ///   - peers: the peers that can be asked now.
    ///   - areDelivered: whether the peers have acknowledged all messages so far.
    package mutating func advance(wills: UInt64, peers: Set<String>, areDelivered: Bool, now: NIODeadline) -> Request? {
        var round = self.round ?? Round(wills: wills, deadline: now + Self.roundTimeMax)
        round.awaited?.formIntersection(peers)
        var request: Request?
        if round.awaited.map({ $0.isEmpty && round.needsRepeat }) ?? areDelivered {
            self.number += 1
            request = Request(number: self.number, peers: peers)
            round.awaited = peers
            round.needsRepeat = false
        }
        let isOver = round.awaited?.isEmpty == true || now >= round.deadline
        self.round = isOver ? nil : round
        if isOver { self.passed = round.wills }
        return request
    }
}
