import Synchronization

/// Maps each client ID to the shard that has its session. Used by CONNECT and when a session ends, never for a message.
///
/// A shard becomes the owner before it has the session. Concurrent connections of one client therefore form a chain:
/// each requests the session from the previous owner, which replies as soon as it has the session itself.
final class SessionDirectory: Sendable {
    struct Owner: Sendable, Equatable {
        var shard: Int
        /// Distinguishes this session from earlier ones of the same client on the same shard.
        var token: UInt64
    }

    private struct Entry {
        var owner: Owner
        /// The user that the session belongs to; nil for an anonymous client.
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

    /// Makes `shard` the owner of the client's session, unless that belongs to another user. A client can choose any
    /// client ID, and must not be able to end another user's session that way. Any client can take over a session that
    /// has no user.
    ///
    /// - Parameter isClaiming: the session is also claimed from other nodes, and `settle` must follow.
    /// - Returns: the new owner and the previous one, if any; nil if the session belongs to another user.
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

    /// Makes `shard` the owner of a session that has no client yet, such as one that another node offers.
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

    /// Marks the claim as complete.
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

    /// Like `claim`, but only if a session exists. The session's user does not change.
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
