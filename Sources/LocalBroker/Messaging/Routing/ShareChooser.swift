#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Chooses the member of a share group that gets a message.
///
/// A peer represents all the group's members on that node, and chooses among them when it receives the message.
///
/// Owned by one event loop.
struct ShareChooser {
    /// The inputs to a choice, other than the group itself.
    struct Request {
        /// The hash by which the hashing strategies choose the member.
        var key: UInt32 = 0
        /// Choose only among this node's own members.
        var isOwnOnly = false
        /// Whether a peer sent the message. Such a message must not circulate among nodes that the members have left.
        var isForwarded: Bool = false
    }

    /// Hashes that identify the nodes, so that all nodes can make the same choice.
    struct NodeHashes: Sendable {
        var own: UInt64 = 0
        /// By peer slot.
        var peers: [UInt64] = []
    }

    /// How many members are tried to find one that keeps up.
    private static let candidatesMax = 4

    let strategy: BrokerConfiguration.ShareStrategy
    /// The round-robin position at which each group starts. It differs between event loops, so that they do not all
    /// choose the same member at once.
    private let start: UInt32
    /// The next turn of each group, by the group's number.
    private var turns: [UInt32] = []
    /// The member that received the last message, by the group's number.
    private var last: [UInt32: SubscriberID] = [:]
    private var generator = SystemRandomNumberGenerator()

    init(strategy: BrokerConfiguration.ShareStrategy, start: Int) {
        self.strategy = strategy
        self.start = UInt32(truncatingIfNeeded: start)
    }

    /// Whether the strategy ties messages to one member, so that they must not move to another member when that member
    /// is busy.
    var hasAffinity: Bool { [.sticky, .hashClient, .hashTopic].contains(self.strategy) }

    /// - Parameters:
    ///   - keepsUp: whether a member is consuming its messages fast enough, as far as is known.
    ///   - hashes: called only if needed.
    mutating func choose(
        _ members: ShareMembers,
        ofGroup number: UInt32,
        _ request: Request,
        hashes: () -> NodeHashes,
        keepsUp: (Route) -> Bool
    ) -> Route? {
        if let own = self.chooseOwn(members.present, ofGroup: number, keepsUp: keepsUp) { return own }
        let peers = request.isOwnOnly ? UnsafeBufferPointer(start: nil, count: 0) : members.peers
        let online = peers.reduce(0) { $0 + Int($1.online) }
        guard !members.present.isEmpty || online > 0 else {
            if let route = self.chooseOffline(members.offline, peers, number) { return route }
            return request.isForwarded ? nil : peers.first(where: { $0.offline == .departed })
        }
        let choice = Choice(present: members.present, peers: peers, online: online)
        switch self.strategy {
        case .local:
            // Spread the turns, so that peers are not flooded one after the other.
            return choice[Self.spread(self.turn(of: number), over: online)]
        case .roundRobin:
            return self.inTurn(choice, number, keepsUp)
        case .random:
            return choice[choice.keepingUp(from: Int.random(in: 0..<choice.count, using: &self.generator), keepsUp)]
        case .sticky:
            if let last = self.last[number], let route = choice.route(of: last) { return route }
            let route = self.inTurn(choice, number, keepsUp)
            self.last[number] = route.subscriber
            return route
        case .hashClient, .hashTopic:
            return choice.route(key: request.key, hashes)
        }
    }

    /// The common case, inlined for brokers without peers: the next local member in turn. Nil if another rule applies.
    @inline(__always)
    mutating func chooseOwn(
        _ present: UnsafeBufferPointer<Route>,
        ofGroup number: UInt32,
        keepsUp: (Route) -> Bool
    ) -> Route? {
        guard self.strategy == .local, !present.isEmpty else { return nil }
        let turn = Int(self.turn(of: number) % UInt32(truncatingIfNeeded: present.count))
        for step in 0..<min(present.count, Self.candidatesMax) {
            var position = turn &+ step
            if position >= present.count { position &-= present.count }
            guard keepsUp(present[position]) else { continue }
            if step > 0 { self.turns[Int(number)] = UInt32(truncatingIfNeeded: position &+ 1) }
            return present[position]
        }
        return present[turn]
    }

    private mutating func inTurn(_ choice: Choice, _ number: UInt32, _ keepsUp: (Route) -> Bool) -> Route {
        let position = choice.keepingUp(from: Int(self.turn(of: number)) % choice.count, keepsUp)
        self.turns[Int(number)] = UInt32(truncatingIfNeeded: position + 1)
        return choice[position]
    }

    /// Chooses a member when none is connected. Local members come first, then those of reachable nodes, then those of
    /// unreachable nodes.
    private mutating func chooseOffline(
        _ offline: UnsafeBufferPointer<Route>,
        _ peers: UnsafeBufferPointer<Route>,
        _ number: UInt32
    ) -> Route? {
        let turn = Int(self.turn(of: number))
        if !offline.isEmpty { return offline[turn % offline.count] }
        for state in [OfflineMembers.waiting, .unreachable] {
            let candidates = peers.filter { $0.offline == state }
            if !candidates.isEmpty { return candidates[turn % candidates.count] }
        }
        return nil
    }

    /// Takes the group's next turn.
    @inline(__always)
    private mutating func turn(of number: UInt32) -> UInt32 {
        while self.turns.count <= Int(number) { self.turns.append(self.start) }
        defer { self.turns[Int(number)] &+= 1 }
        return self.turns[Int(number)]
    }

    /// Maps a turn to one of `count` positions. Stepping by the golden ratio spreads any number of turns evenly.
    private static func spread(_ turn: UInt32, over count: Int) -> Int {
        Int((UInt64(turn &* 0x9E37_79B1) &* UInt64(count)) >> 32)
    }

    /// The connected members as numbered positions: one for each local member, and one for each member of each peer.
    private struct Choice {
        var present: UnsafeBufferPointer<Route>
        var peers: UnsafeBufferPointer<Route>
        var online: Int

        var count: Int { self.present.count + self.online }

        subscript(position: Int) -> Route {
            if position < self.present.count { return self.present[position] }
            var rest = position - self.present.count
            for peer in self.peers {
                if rest < Int(peer.online) { return peer }
                rest -= Int(peer.online)
            }
            preconditionFailure("place \(position) of \(self.count)")
        }

        /// The first position from `position` on whose member keeps up; `position` itself if none of the next few does.
        func keepingUp(from position: Int, _ keepsUp: (Route) -> Bool) -> Int {
            for step in 0..<min(self.count, ShareChooser.candidatesMax) {
                let candidate = (position + step) % self.count
                if candidate >= self.present.count || keepsUp(self.present[candidate]) { return candidate }
            }
            return position
        }

        func route(of subscriber: SubscriberID) -> Route? {
            subscriber.isPeer
                ? self.peers.first { $0.subscriber == subscriber && $0.online > 0 }
                : self.present.first { $0.subscriber == subscriber }
        }

        /// Chooses a node by weighted rendezvous hashing, then one of its members. All nodes make the same choice, and
        /// few messages change their node when members come and go.
        func route(key: UInt32, _ hashes: () -> NodeHashes) -> Route {
            let own = self.present.isEmpty ? nil : self.present[Int(key) % self.present.count]
            guard self.online > 0 else { return own ?? self[0] }
            let hashes = hashes()
            var best = own
            var bestScore =
                own == nil ? Double.infinity : Self.score(key, hashes.own, RouteInterest.reported(self.present.count))
            for peer in self.peers where peer.online > 0 {
                let slot = Int(peer.subscriber.slot)
                let score = Self.score(key, slot < hashes.peers.count ? hashes.peers[slot] : 0, peer.online)
                if score < bestScore {
                    best = peer
                    bestScore = score
                }
            }
            return best ?? self[0]
        }

        private static func score(_ key: UInt32, _ node: UInt64, _ weight: UInt32) -> Double {
            let uniform = (Double(StableHash.combine(node, UInt64(key)) >> 11) + 0.5) / 0x1p53
            return -log(uniform) / Double(weight)
        }
    }
}
