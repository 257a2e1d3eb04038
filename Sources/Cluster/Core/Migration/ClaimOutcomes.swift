import DequeModule
import NIOCore

/// Remembers how recent migrations ended, for nodes that were unreachable at the time.
///
/// Control messages to a node are dropped when the node is declared dead. If that node is alive after all, it is still
/// keeping sessions for this node or waiting for sessions, and their clients wait too. The outcomes are therefore
/// repeated as soon as the node returns.
struct ClaimOutcomes: Sendable {
    private struct Ending: Sendable {
        var message: MigrationMessage
        var peer: String
        /// When the outcome can be forgotten, because the other node has timed out.
        var until: NIODeadline
    }

    /// Beyond this number the oldest outcomes are forgotten, and the other node waits for its timeout.
    private static let countMax = 10_000

    private var outcomes: Deque<Ending> = []
    /// Claims that got no response because their node was declared dead, each with the time at which that node stops
    /// waiting.
    private var withoutResponse: [ClaimKey: NIODeadline] = [:]
    /// Finished claims whose sessions are not stored yet, and the sources to tell when they are.
    private var unstored: [UInt64: [String]] = [:]

    mutating func awaitStorage(of number: UInt64, sources: [String]) {
        if !sources.isEmpty { self.unstored[number] = sources }
    }

    /// - Returns: the sources that were waiting for the claim's sessions to be stored.
    mutating func onStored(_ number: UInt64) -> [String] { self.unstored.removeValue(forKey: number) ?? [] }

    mutating func note(_ message: MigrationMessage, to peer: String, until: NIODeadline, now: NIODeadline) {
        self.expire(now: now)
        self.outcomes.append(Ending(message: message, peer: peer, until: until))
        if self.outcomes.count > Self.countMax { _ = self.outcomes.popFirst() }
    }

    mutating func noteNoResponse(_ key: ClaimKey, until: NIODeadline) {
        self.withoutResponse[key] = until
    }

    /// The node has repeated its claim, and will get a response to the repeated claim.
    mutating func onClaimRepeated(_ key: ClaimKey) {
        if !self.withoutResponse.isEmpty { self.withoutResponse[key] = nil }
    }

    /// The outcomes to repeat to a node that has returned.
    mutating func of(_ peer: String, now: NIODeadline) -> [MigrationMessage] {
        self.expire(now: now)
        self.withoutResponse = self.withoutResponse.filter { $0.value > now }
        let withoutResponse = self.withoutResponse.keys.filter { $0.destination == peer }.map(\.number).sorted()
        // With a nonzero epoch, `none` tells the node to repeat its claim.
        let outcomes: [MigrationMessage] = self.outcomes.filter { $0.peer == peer }.map(\.message)
        return outcomes + withoutResponse.map { .response(claim: $0, .none, epoch: 1) }
    }

    private mutating func expire(now: NIODeadline) {
        while let first = self.outcomes.first, first.until <= now { _ = self.outcomes.popFirst() }
    }
}
