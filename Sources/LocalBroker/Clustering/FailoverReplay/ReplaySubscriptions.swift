import DunlinClusterTypes
import Protocol

/// A connection's subscriptions to replayed topics. It finds those that match a topic without trying each, and decides
/// which of them get the topic's messages from a replay.
///
/// Each subscription identifier gets a message once, because some clients route messages by identifier. A topic is
/// therefore replayed by the first round that matches it, and again by a later round that has a new identifier. The
/// topics of a resumed session are never replayed again, because its queue has delivered their messages.
struct ReplaySubscriptions {
    struct Match {
        var subscription: ReplayRound.Subscription
        let round: ReplayRound
        /// Whether the subscription gets the topic's messages from its round.
        var isReplayed: Bool = true

        /// Whether the subscription already has a live message from its round.
        func hasReplayed(_ message: MessageView, at qos: QoS) -> Bool {
            self.isReplayed && self.round.covers(qos) && self.round.hasReplayed(message.id)
        }
    }

    /// Further levels of a filter are indexed as one, or not at all if they have a wildcard. This bounds its memory.
    private static let levelsMax: Int = 8
    private static let anyLevel: UInt64 = StableHash.hash("+")

    /// The subscriptions, oldest first.
    private var all: [Match] = []
    /// The index in `all` of each filter.
    private var indices: [[UInt8]: Int] = [:]
    /// A tree of filter levels. A node's key is a hash of its path, and its value lists the filters that end there or
    /// continue with `#`. These are only candidates, so a collision of hashes is harmless.
    private var nodes: [UInt64: [Int]] = [:]

    /// - Returns: false if an earlier subscription had the same filter, in which case nothing is replayed for this one.
    mutating func add(_ subscription: ReplayRound.Subscription, to round: ReplayRound) -> Bool {
        if let known = self.indices[subscription.filter] {
            self.all[known].subscription.identifier = subscription.identifier
            return false
        }
        var node: UInt64 = 0
        var levels = subscription.filter.split(
            separator: 0x2f,
            maxSplits: Self.levelsMax,
            omittingEmptySubsequences: false
        )
        if levels.count > Self.levelsMax, levels[Self.levelsMax].contains(where: { $0 == 0x23 || $0 == 0x2b }) {
            levels.removeLast()
        }
        for level in levels where level != [0x23] {
            node = StableHash.combine(node, level.withUnsafeBytes { StableHash.hash($0) })
            if self.nodes[node] == nil { self.nodes[node] = [] }
        }
        self.indices[subscription.filter] = self.all.count
        self.nodes[node, default: []].append(self.all.count)
        self.all.append(Match(subscription: subscription, round: round))
        return true
    }

    /// The subscriptions that match a topic, oldest first.
    func matches(_ topic: UnsafeRawBufferPointer) -> [Match] {
        var found: [Int] = []
        self.collect(topic, from: 0, depth: 0, at: 0, listing: self.nodes[0] ?? [], into: &found)
        guard found.count > 1 else { return found.map { self.all[$0] } }
        var matches = Set(found).sorted().map { self.all[$0] }
        let first = matches[0].round
        var firstRounds: [UInt32: ReplayRound] = [:]
        for index in matches.indices {
            let (identifier, round) = (matches[index].subscription.identifier, matches[index].round)
            if firstRounds[identifier] == nil { firstRounds[identifier] = round }
            matches[index].isReplayed =
                round === first || !first.isResumed && identifier != 0 && firstRounds[identifier] === round
        }
        return matches
    }

    private func collect(
        _ topic: UnsafeRawBufferPointer,
        from start: Int,
        depth: Int,
        at node: UInt64,
        listing candidates: [Int],
        into found: inout [Int]
    ) {
        for index in candidates {
            // The matcher compares bytes in place and keeps no pointer.
            let isMatch = self.all[index].subscription.filter.withUnsafeBytes {
                TopicFilter.matches(filter: $0, topic: topic)
            }
            if isMatch { found.append(index) }
        }
        guard start <= topic.count else { return }
        let end = depth < Self.levelsMax ? topic[start...].firstIndex(of: 0x2f) ?? topic.count : topic.count
        func descend(by level: UInt64) {
            let child = StableHash.combine(node, level)
            guard let candidates = self.nodes[child] else { return }
            self.collect(topic, from: end + 1, depth: depth + 1, at: child, listing: candidates, into: &found)
        }
        descend(by: StableHash.hash(UnsafeRawBufferPointer(rebasing: topic[start..<end])))
        descend(by: Self.anyLevel)
    }
}
