import NIOCore

/// Tells a stand-in when the wills that it has published are in the sessions of their subscribers.
///
/// A client goes on as soon as the stand-in has answered for its session. What it publishes then comes by other links than
/// its will. So first all peers must have taken the wills in, and then the sessions that were moving must have arrived.
///
/// Owned by the link loop.
final class WillBarrier {
    private struct Round {
        /// How many wills had been published when it began.
        let wills: UInt64
        let deadline: NIODeadline
        /// Peers that have not answered; nil until they are asked.
        var awaited: Set<String>?
        /// A session got wills from its old owner, and may have moved on to a peer that had answered already.
        var asksAgain = false
    }

    /// A peer that hangs must not keep clients from their sessions for longer.
    private static let roundTimeMax = TimeAmount.seconds(1)
    private static let pollTime = TimeAmount.milliseconds(2)

    private unowned let hub: LinkHub
    /// How many wills have been published.
    private let wills: () -> UInt64
    private var passed: UInt64 = 0
    private var waiting: [(wills: UInt64, body: () -> Void)] = []
    private var round: Round?
    private var number: UInt64 = 0
    private var isTimerArmed = false

    init(hub: LinkHub, wills: @escaping () -> UInt64) {
        self.hub = hub
        self.wills = wills
    }

    /// Calls `body` when the wills so far have arrived.
    func whenPassed(_ body: @escaping () -> Void) {
        let wills = self.wills()
        guard wills > self.passed else { return body() }
        self.waiting.append((wills, body))
        self.armTimer()
    }

    /// Whether they have arrived. If not, it begins to find out.
    func isPassed() -> Bool {
        self.whenPassed {}
        return self.waiting.isEmpty
    }

    func onPassed(_ number: UInt64, wasStraggler: Bool, at peer: String) {
        guard number == self.number, self.round?.awaited?.remove(peer) != nil else { return }
        if wasStraggler { self.round?.asksAgain = true }
        self.advance()
    }

    private func advance() {
        guard !self.waiting.isEmpty else { return }
        var round = self.round ?? Round(wills: self.wills(), deadline: self.hub.loop.now + Self.roundTimeMax)
        round.awaited = round.awaited?.filter(self.hub.knowsStandIns)
        let isDue =
            round.awaited.map { $0.isEmpty && round.asksAgain }
            ?? self.hub.peers.values.allSatisfy { $0.outgoing.isDelivered() }
        if isDue {
            round.awaited = self.ask()
            round.asksAgain = false
        }
        let isOver = round.awaited?.isEmpty == true || self.hub.loop.now >= round.deadline
        self.round = isOver ? nil : round
        if isOver { self.pass(round.wills) }
        self.armTimer()
    }

    private func ask() -> Set<String> {
        self.number += 1
        let peers = self.hub.peers.keys.filter(self.hub.knowsStandIns).sorted()
        for peer in peers { self.hub.send(control: TakeoverMessage.barrier(self.number).encode(), to: peer) }
        return Set(peers)
    }

    private func pass(_ wills: UInt64) {
        self.passed = wills
        let due = self.waiting.prefix { $0.wills <= wills }.map(\.body)
        self.waiting.removeFirst(due.count)
        for body in due { body() }
    }

    private func armTimer() {
        guard !self.isTimerArmed, !self.waiting.isEmpty else { return }
        self.isTimerArmed = true
        self.hub.loop.assumeIsolated().scheduleTask(in: Self.pollTime) { [weak self] in
            self?.isTimerArmed = false
            self?.advance()
        }
    }
}

@available(*, unavailable)
extension WillBarrier: Sendable {}
