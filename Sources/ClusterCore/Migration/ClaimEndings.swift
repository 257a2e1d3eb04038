import DequeModule
import NIOCore

/// How recent moves ended, to tell nodes that were out of reach then.
///
/// Messages on their way to a node are dropped when it is declared dead. If it is alive after all, it still keeps
/// sessions for this node, or waits for them, and their clients wait too. So it is told the ending again as soon as it
/// is back.
struct ClaimEndings: Sendable {
    private struct Ending: Sendable {
        var message: TakeoverMessage
        var peer: String
        /// By then the other node has given up by itself.
        var until: NIODeadline
    }

    /// The oldest beyond this are forgotten. The other node then waits for its timeout.
    private static let countMax = 10_000

    private var endings: Deque<Ending> = []
    /// Claims that got no answer, as their node was taken for dead, and until when it waits for one.
    private var unanswered: [ClaimKey: NIODeadline] = [:]
    /// Finished claims whose sessions are not stored yet, and the sources to tell when they are.
    private var unstored: [UInt64: [String]] = [:]

    mutating func awaitStorage(of number: UInt64, sources: [String]) {
        if !sources.isEmpty { self.unstored[number] = sources }
    }

    /// - Returns: the sources that were waiting for this.
    mutating func onStored(_ number: UInt64) -> [String] { self.unstored.removeValue(forKey: number) ?? [] }

    mutating func note(_ message: TakeoverMessage, to peer: String, until: NIODeadline, now: NIODeadline) {
        self.expire(now: now)
        self.endings.append(Ending(message: message, peer: peer, until: until))
        if self.endings.count > Self.countMax { _ = self.endings.popFirst() }
    }

    mutating func noteUnanswered(_ key: ClaimKey, until: NIODeadline) {
        self.unanswered[key] = until
    }

    /// The node has asked again. It gets an answer to that.
    mutating func onAskedAgain(_ key: ClaimKey) {
        if !self.unanswered.isEmpty { self.unanswered[key] = nil }
    }

    /// The endings to tell a node that is back.
    mutating func of(_ peer: String, now: NIODeadline) -> [TakeoverMessage] {
        self.expire(now: now)
        self.unanswered = self.unanswered.filter { $0.value > now }
        let unanswered = self.unanswered.keys.filter { $0.newOwner == peer }.map(\.number).sorted()
        // With an epoch it does not mean that there is no session.
        let endings: [TakeoverMessage] = self.endings.filter { $0.peer == peer }.map(\.message)
        return endings + unanswered.map { .answer(claim: $0, .none, epoch: 1) }
    }

    private mutating func expire(now: NIODeadline) {
        while let first = self.endings.first, first.until <= now { _ = self.endings.popFirst() }
    }
}
