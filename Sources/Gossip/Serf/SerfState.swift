internal import NIOCore
internal import Support

/// A node's state for Serf's queries, user events and intents.
struct SerfState: Sendable {
    var queries = SeenMessages()
    var events = SeenMessages()
    /// The intents seen about nodes that are not in the member table.
    var intents = SeenMessages()
    /// Limits the rate of new messages. Each is gossiped to the whole cluster, so a flood of forged ones would crowd
    /// out membership messages.
    var queriesTaken = WindowedRateLimit(limit: 64, in: .seconds(1))
    var eventsTaken = WindowedRateLimit(limit: 64, in: .seconds(1))
    var intentsTaken = WindowedRateLimit(limit: 64, in: .seconds(1))
    /// Limits the responses of a node without a cluster key, because one forged packet makes the whole cluster respond
    /// to a single member.
    var responseLimit = WindowedRateLimit(limit: 8, in: .seconds(1))
    /// A further limit for responses to non-members.
    var nonMemberResponseLimit = WindowedRateLimit(limit: 2, in: .seconds(1))
    /// This node's own query while it awaits responses. Only one runs at a time.
    var running: RunningQuery?
}

/// The actions that the core requests for queries.
enum SerfDirective: Equatable, Sendable {
    /// Look at this node's keys or change them; the outcome goes to `GossipCore.onKeys`.
    case keys(KeyOperation, for: KeyQuery)
    /// This node's query has ended, with the responses by member name and the names of the members that did not
    /// respond.
    case queryFinished([String: KeyResponse], unresponsive: [String])
}

/// A query of another node about this node's keys.
struct KeyQuery: Equatable, Sendable {
    let query: SerfQuery
    let requester: NodeAddress
    /// The requester ignores responses after this time.
    let deadline: NIODeadline
}

/// A query that this node has sent and that awaits responses.
struct RunningQuery: Sendable {
    /// How long members have to respond, and the retry interval in case the query or the response was lost.
    static let timeout = TimeAmount.seconds(6)
    static let attemptInterval = TimeAmount.milliseconds(600)

    let operation: KeyOperation
    let deadline: NIODeadline
    var nextAttempt: NIODeadline
    /// Every transmission of the query. A response must match one of them.
    var sent: Set<SeenMessages.Entry> = []
    /// Members that have yet to respond.
    var waiting: Set<String>
    var responses: [String: KeyResponse] = [:]

    var nextDeadline: NIODeadline { min(self.deadline, self.nextAttempt) }
}
