import Support
import Synchronization

/// Maps each client ID to the shard that has its session. Used by CONNECT and when a session ends, never for a message.
///
/// A shard becomes the owner before it has the session. Concurrent connections of one client therefore form a chain:
/// each requests the session from the previous owner, which replies as soon as it has the session itself.
final class SessionShardMap: Sendable {
    struct Location: Sendable, Equatable {
        var shard: Int
        /// Distinguishes this session from earlier ones of the same client on the same shard.
        var token: UInt64
    }

    /// The location is stored in two fields, so that the shard and the flag share a word.
    private struct Entry {
        /// The user that the session belongs to; nil for an anonymous client.
        var userName: UserName?
        private var token: UInt64
        private var shard: UInt32
        /// The session is being claimed from other nodes.
        var isClaiming: Bool

        init(location: Location, userName: UserName?, isClaiming: Bool) {
            self.userName = userName
            self.token = location.token
            self.shard = UInt32(location.shard)
            self.isClaiming = isClaiming
        }

        var location: Location { Location(shard: Int(self.shard), token: self.token) }
    }

    private struct State {
        var entries: [ClientID: Entry] = [:]
        var lastToken: UInt64 = 0
    }

    private let state = Mutex(State())
    /// Shared by all shards, because successive connections of a client use different ones.
    let takeovers: Mutex<TakeoverHistory> = Mutex(TakeoverHistory())

    func reserveCapacity(_ count: Int) {
        self.state.withLock { $0.entries.reserveCapacity(count) }
    }

    /// Makes `shard` the owner of the client's session, unless the session belongs to another user. A client can choose
    /// any client ID, and must not be able to end another user's session that way. Any client can take over a session
    /// that has no user.
    ///
    /// - Parameter isClaiming: the session is also claimed from other nodes, and `settle` must follow.
    /// - Returns: the new owner and the previous one, if any; nil if the session belongs to another user.
    func claim(
        _ clientID: ClientID,
        shard: Int,
        userName: UserName?,
        isClaiming: Bool = false
    ) -> (location: Location, previous: Location?)? {
        self.state.withLock { state in
            let previous = state.entries[clientID]
            if let user = previous?.userName, user != userName { return nil }
            state.lastToken += 1
            let location = Location(shard: shard, token: state.lastToken)
            state.entries[clientID] = Entry(location: location, userName: userName, isClaiming: isClaiming)
            return (location, previous?.location)
        }
    }

    /// Makes `shard` the owner of a session that has no client yet, such as one that another node offers.
    ///
    /// - Returns: nil if the client has a session here.
    func claimFree(_ clientID: ClientID, shard: Int, userName: UserName?) -> Location? {
        self.state.withLock { state in
            guard state.entries[clientID] == nil else { return nil }
            state.lastToken += 1
            let location = Location(shard: shard, token: state.lastToken)
            state.entries[clientID] = Entry(location: location, userName: userName, isClaiming: true)
            return location
        }
    }

    /// Marks the claim as complete.
    func settle(_ clientID: ClientID, location: Location) {
        self.state.withLock { state in
            guard let index = state.entries.index(forKey: clientID), state.entries.values[index].location == location
            else {
                return
            }
            state.entries.values[index].isClaiming = false
        }
    }

    /// Gives a session to another user, unless a connection has claimed it.
    func setUser(_ userName: UserName?, of clientID: ClientID, location: Location) {
        self.state.withLock { state in
            if state.entries[clientID]?.location == location { state.entries[clientID]?.userName = userName }
        }
    }

    enum Taken {
        case none
        case claiming
        case otherUser
        case taken(location: Location, previous: Location)
    }

    /// Like `claim`, but only if a session exists. The session's user does not change.
    func take(_ clientID: ClientID, shard: Int, userName: UserName?) -> Taken {
        self.state.withLock { state in
            guard let previous = state.entries[clientID] else { return .none }
            if previous.isClaiming { return .claiming }
            if let user = previous.userName, user != userName { return .otherUser }
            state.lastToken += 1
            let location = Location(shard: shard, token: state.lastToken)
            state.entries[clientID] = Entry(location: location, userName: previous.userName, isClaiming: false)
            return .taken(location: location, previous: previous.location)
        }
    }

    /// The owner of the client's session.
    func location(of clientID: ClientID) -> Location? {
        self.state.withLock { $0.entries[clientID]?.location }
    }

    /// Removes a session that has ended, unless it has another owner by now.
    func release(_ clientID: ClientID, location: Location) {
        self.state.withLock { state in
            if state.entries[clientID]?.location == location { state.entries[clientID] = nil }
            state.entries.shrinkIfSparse()
        }
    }

    var clientHashes: [UInt64] { self.state.withLock { $0.entries.keys.map { StableHash.hash($0.text) } } }

    /// The number of sessions, connected or not.
    var count: Int { self.state.withLock { $0.entries.count } }

    /// The number of sessions, and some of their `clientHashes`. The order of a dictionary makes the choice random.
    func sample(count: Int) -> (count: Int, clients: [UInt64]) {
        self.state.withLock { ($0.entries.count, $0.entries.keys.prefix(count).map { StableHash.hash($0.text) }) }
    }
}
