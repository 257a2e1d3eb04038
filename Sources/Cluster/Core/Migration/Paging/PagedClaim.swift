import NIOCore

/// The nodes that have responded to one claim with a paged queue.
///
/// Such a node remains among the claim's awaited nodes until it sends the subscriptions.
struct PagedClaim: Sendable {
    struct Head: Sendable {
        let epoch: UInt64
        let bytes: ByteBuffer
    }

    /// Heads whose last part has not arrived.
    var partialHeads: [String: ByteBuffer] = [:]
    /// Complete heads, until all nodes have responded and the source is chosen.
    var heads: [String: Head] = [:]
    /// The node whose pages are stored here.
    var source: String?
    /// Nodes from which this claim accepts nothing more. Their state could omit messages whose pages were dropped.
    var excluded: Set<String> = []
    /// The claim has waited behind another node's paged transfer.
    var wasHeld: Bool = false

    var isActive: Bool { self.source != nil || !self.heads.isEmpty }

    /// The chosen source or, until one is chosen, the nodes that have sent a complete head.
    var peers: [String] { self.source.map { [$0] } ?? self.heads.keys.sorted() }

    func involves(_ peer: String) -> Bool { self.source == peer || self.heads[peer] != nil }

    /// Whether the peer may still begin to send its session, paged or inline.
    func admits(_ peer: String) -> Bool {
        self.source == nil && self.heads[peer] == nil && !self.excluded.contains(peer)
    }
}
