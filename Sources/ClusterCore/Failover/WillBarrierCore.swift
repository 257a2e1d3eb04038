package import NIOCore

/// Decides when the wills that a stand-in has published are in the sessions of their subscribers.
///
/// A client goes on as soon as the stand-in has answered for its session. What it publishes then comes by other links than
/// its will. So first all peers must have taken the wills in, and then the sessions that were moving must have arrived.
///
/// A value without IO or clock.
package struct WillBarrierCore: Sendable {
    /// Asks peers to answer when their moves are over.
    package struct Question: Hashable, Sendable {
        package var number: UInt64
        package var peers: Set<String>
    }

    private struct Round: Sendable {
        /// How many wills had been published when it began.
        let wills: UInt64
        let deadline: NIODeadline
        /// Peers that have not answered; nil until they are asked.
        var awaited: Set<String>?
        /// A session got wills from its old owner, and may have moved on to a peer that had answered already.
        var asksAgain = false
    }

    /// A peer that hangs must not keep clients from their sessions for longer.
    package static let roundTimeMax = TimeAmount.seconds(1)

    /// How many wills have arrived.
    package private(set) var passed: UInt64 = 0
    private var round: Round?
    private var number: UInt64 = 0
    /// Clients that were given their sessions, so their wills have arrived.
    private var served: Set<String> = []

    package init() {}

    /// Whether the answer to a claim waits for the wills. Not if the client moves on with a session that it got here: the round
    /// waits for that move, so both would wait until it times out.
    package func delays(_ claim: TakeoverMessage.Claim, _ fenced: TakeoverCore.Fenced) -> Bool {
        fenced != .none || claim.discards || !self.served.contains(claim.clientID)
    }

    package mutating func onAnswered(_ claim: TakeoverMessage.Claim, _ fenced: TakeoverCore.Fenced) {
        if case .held = fenced { self.served.insert(claim.clientID) }
    }

    /// - Returns: whether the answer was waited for.
    package mutating func onAnswer(_ number: UInt64, wasStraggler: Bool, from peer: String) -> Bool {
        guard number == self.number, self.round?.awaited?.remove(peer) != nil else { return false }
        if wasStraggler { self.round?.asksAgain = true }
        return true
    }

    /// Call it after each answer and now and then, as long as somebody waits.
    ///
    /// - Parameters:
    ///   - wills: how many have been published.
    ///   - peers: those that can be asked now.
    ///   - areDelivered: whether the peers have taken in all messages so far.
    package mutating func advance(wills: UInt64, peers: Set<String>, areDelivered: Bool, now: NIODeadline) -> Question?
    {
        var round = self.round ?? Round(wills: wills, deadline: now + Self.roundTimeMax)
        round.awaited?.formIntersection(peers)
        var question: Question?
        if round.awaited.map({ $0.isEmpty && round.asksAgain }) ?? areDelivered {
            self.number += 1
            question = Question(number: self.number, peers: peers)
            round.awaited = peers
            round.asksAgain = false
        }
        let isOver = round.awaited?.isEmpty == true || now >= round.deadline
        self.round = isOver ? nil : round
        if isOver { self.passed = round.wills }
        return question
    }
}
