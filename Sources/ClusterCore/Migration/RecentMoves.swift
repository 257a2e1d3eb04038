import LocalBroker
import NIOCore

/// Sessions that have come here from other nodes of late.
///
/// When such a node dies, the copy of what it had stored may be from before they left. Its stand-in must not give them
/// out again.
struct RecentMoves: Sendable {
    /// Copies are behind by seconds at most. Sessions are remembered for this long, or up to twice as long.
    private static let time = TimeAmount.seconds(30)

    private var recent: [NodeID: [String: OfferedSession]] = [:]
    private var older: [NodeID: [String: OfferedSession]] = [:]
    private var since = NIODeadline.uptimeNanoseconds(0)

    mutating func note(_ session: OfferedSession, from owner: NodeID, now: NIODeadline) {
        if now - self.since >= Self.time {
            self.older = now - self.since < Self.time * 2 ? self.recent : [:]
            self.recent = [:]
            self.since = now
        }
        self.recent[owner, default: [:]][session.clientID] = session
    }

    /// The client has connected to the node again, which has its session then.
    mutating func forget(_ clientID: String, from owner: NodeID) {
        self.recent[owner]?[clientID] = nil
        self.older[owner]?[clientID] = nil
    }

    func sessions(from owner: NodeID) -> [OfferedSession] {
        (self.older[owner] ?? [:]).merging(self.recent[owner] ?? [:]) { $1 }.values.sorted { $0.clientID < $1.clientID }
    }
}
