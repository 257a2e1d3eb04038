import Synchronization

/// Which shard has a client's session. Used by CONNECT and when a session ends, never for a message.
///
/// A shard becomes the owner before it has the session. So connections of one client that come at the same time form a
/// chain: each asks the shard of the one before, which answers as soon as it has the session itself.
final class SessionDirectory: Sendable {
    struct Owner: Sendable, Equatable {
        var shard: Int
        /// Tells this session from earlier ones of the same client on the same shard.
        var token: UInt64
    }

    private struct Entry {
        var owner: Owner
        /// The user that the session belongs to; nil for one of an anonymous client.
        var userName: UserName?
        /// The session is being claimed from other nodes.
        var isClaiming = false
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

    /// Makes `shard` the owner of the client's session, unless that belongs to another user: anybody can name any
    /// client identifier, and must not end another user's session with it. A session without a user can be taken by
    /// all.
    ///
    /// - Parameter isClaiming: other nodes are asked for the session as well; `settle` follows.
    /// - Returns: the new owner, and the one that has the session now; nil if it belongs to another user.
    func claim(
        _ clientID: ClientID,
        shard: Int,
        userName: UserName?,
        isClaiming: Bool = false
    ) -> (owner: Owner, previous: Owner?)? {
        self.state.withLock { state in
            let previous = state.entries[clientID]
            if let user = previous?.userName, user != userName { return nil }
            state.lastToken += 1
            let owner = Owner(shard: shard, token: state.lastToken)
            state.entries[clientID] = Entry(owner: owner, userName: userName, isClaiming: isClaiming)
            return (owner, previous?.owner)
        }
    }

    /// Makes `shard` the owner of a session that another node gives away.
    ///
    /// - Returns: nil if the client has a session here.
    func claimFree(_ clientID: ClientID, shard: Int, userName: UserName?) -> Owner? {
        self.state.withLock { state in
            guard state.entries[clientID] == nil else { return nil }
            state.lastToken += 1
            let owner = Owner(shard: shard, token: state.lastToken)
            state.entries[clientID] = Entry(owner: owner, userName: userName, isClaiming: true)
            return owner
        }
    }

    /// All other nodes have answered.
    func settle(_ clientID: ClientID, owner: Owner) {
        self.state.withLock { state in
            guard let index = state.entries.index(forKey: clientID), state.entries.values[index].owner == owner else {
                return
            }
            state.entries.values[index].isClaiming = false
        }
    }

    /// Gives a session to another user, unless a connection has claimed it.
    func setUser(_ userName: UserName?, of clientID: ClientID, owner: Owner) {
        self.state.withLock { state in
            if state.entries[clientID]?.owner == owner { state.entries[clientID]?.userName = userName }
        }
    }

    enum Taken {
        case none
        case claiming
        case otherUser
        case taken(owner: Owner, previous: Owner)
    }

    /// As `claim`, but only if there is a session. It stays its user's.
    func take(_ clientID: ClientID, shard: Int, userName: UserName?) -> Taken {
        self.state.withLock { state in
            guard let previous = state.entries[clientID] else { return .none }
            if previous.isClaiming { return .claiming }
            if let user = previous.userName, user != userName { return .otherUser }
            state.lastToken += 1
            let owner = Owner(shard: shard, token: state.lastToken)
            state.entries[clientID]?.owner = owner
            return .taken(owner: owner, previous: previous.owner)
        }
    }

    /// The owner of the client's session.
    func owner(of clientID: ClientID) -> Owner? {
        self.state.withLock { $0.entries[clientID]?.owner }
    }

    /// Removes a session that has ended, unless it has another owner by now.
    func release(_ clientID: ClientID, owner: Owner) {
        self.state.withLock { state in
            if state.entries[clientID]?.owner == owner { state.entries[clientID] = nil }
        }
    }

    var clientHashes: [UInt64] { self.state.withLock { $0.entries.keys.map { StableHash.hash($0.text) } } }

    /// Sessions that exist, connected or not.
    var count: Int { self.state.withLock { $0.entries.count } }
}
