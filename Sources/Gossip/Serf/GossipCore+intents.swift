internal import Crypto
internal import Support

/// Serf's join and leave intents.
extension GossipCore {
    /// Handles a user message. Each intent is forwarded once, as Serf agents do, and unchanged, because it may have
    /// fields that are not read here, such as `Prune`. Intents also carry the Lamport clock, which this node needs for
    /// its own leave intent.
    mutating func onUserMessage(_ payload: [UInt8]) {
        guard let intent = SerfIntent(payload: payload) else { return self.onSerfMessage(payload) }
        guard intent.time <= SerfClocks.timeMax else {
            self.statistics.ignored += 1
            return
        }
        self.lamportTime = max(self.lamportTime, intent.time)
        if intent.node == self.name { return self.refute(intent) }
        if self.isNew(intent) { self.rebroadcast(.intent(intent.node), payload) }
    }

    private mutating func isNew(_ intent: SerfIntent) -> Bool {
        guard var peer = self.peers[intent.node] else { return self.isNewForUnknownNode(intent) }
        guard intent.time > peer.intentTime else { return false }
        peer.intentTime = intent.time
        self.store(peer)
        return true
    }

    /// Intents about unknown nodes are forwarded too, because Serf agents remember members for longer and may be told
    /// to forget them with `serf force-leave -prune`.
    private mutating func isNewForUnknownNode(_ intent: SerfIntent) -> Bool {
        guard !self.serf.intentsTaken.isExhausted(self.now) else {
            self.statistics.ignored += 1
            return false
        }
        let id = Self.identifier(of: intent.encoded())
        return self.serf.intents.insert(.init(time: intent.time, id: id)) && self.serf.intentsTaken.take(self.now)
    }

    /// Refutes a claim that this node is leaving, such as one from `serf force-leave`. Until this node sends a join
    /// intent, agents show it as leaving and would treat its failure as a leave.
    private mutating func refute(_ intent: SerfIntent) {
        guard intent.kind == .leave, self.phase == .running, self.hasMergedPeerState, intent.time > self.ownIntentTime
        else {
            return
        }
        self.broadcastIntent(.join)
    }

    mutating func broadcastIntent(_ kind: SerfIntent.Kind) {
        self.lamportTime = min(self.lamportTime, SerfClocks.timeMax - 1) + 1
        self.ownIntentTime = self.lamportTime
        let intent = SerfIntent(kind: kind, node: self.name, time: self.lamportTime)
        self.broadcast(.intent(self.name), GossipMessage.user(intent.encoded()).encoded())
    }

    /// Distinguishes messages with the same Lamport time. The hash is cryptographic, so that collisions cannot be
    /// forged.
    static func identifier(of payload: [UInt8]) -> UInt64 {
        SHA256.hash(data: payload).prefix(8).reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
    }
}
