/// Chooses which of several cluster keys an initiator tries.
///
/// All nodes should use the first key. During a key rotation the acceptor may not have it yet, so each of the others is
/// tried once as well.
struct LinkKeyChoice: Hashable, Sendable {
    private(set) var index = 0

    /// The acceptor lacks the key that was tried.
    ///
    /// - Returns: whether to try another key at once.
    mutating func onUnknown(of count: Int) -> Bool {
        self.index += 1
        guard self.index < count else {
            self.index = 0
            return false
        }
        return true
    }

    /// Makes the next attempt begin with the first key. Call it when a link is up, or has failed for a reason other
    /// than an unknown key.
    mutating func reset() {
        self.index = 0
    }
}
