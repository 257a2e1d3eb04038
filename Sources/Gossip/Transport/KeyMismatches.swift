internal import NIOCore

/// Decides whether a node without live peers is excluded from its cluster by its cluster key.
///
/// A mismatch does not show which side has the right key. The node assumes that its own key is wrong if it differs from
/// that of two or more other nodes, or of a single node that was running first. A misconfigured new node therefore
/// cannot take a lone survivor out of service. Only responses from seeds and known members count against the node,
/// because anyone can send it a request.
struct KeyMismatches: Sendable {
    private struct Mismatch: Sendable {
        var lastSeen: NIODeadline
        let isNewAddress: Bool
    }

    /// How long a mismatch counts. It exceeds the interval between two attempts to reach a seed or a dead member.
    private static let lifetime: TimeAmount = .seconds(60)
    /// By this time after its start, a node has contacted the seeds and stored members that were already running.
    private static let discoveryTime: TimeAmount = .seconds(10)
    /// The maximum number of addresses tracked. Further addresses are ignored.
    private static let addressesMax: Int = 256

    private let startedAt: NIODeadline
    private var mismatches: [NodeAddress: Mismatch] = [:]
    private var onceUnreachable: Set<NodeAddress> = []
    private var wasContacted: Bool = false

    init(now: NIODeadline) {
        self.startedAt = now
    }

    mutating func onMismatchedResponse(from address: NodeAddress, now: NIODeadline) {
        self.mismatches = self.mismatches.filter { now - $0.value.lastSeen < Self.lifetime }
        guard self.mismatches[address] != nil || self.mismatches.count < Self.addressesMax else { return }
        let isNewAddress: Bool = self.onceUnreachable.contains(address) || now - self.startedAt > Self.discoveryTime
        self.mismatches[address, default: Mismatch(lastSeen: now, isNewAddress: isNewAddress)].lastSeen = now
    }

    mutating func onMismatchedRequest() {
        self.wasContacted = true
    }

    mutating func onResponse(from address: NodeAddress) {
        self.mismatches[address] = nil
    }

    mutating func onUnreachable(_ address: NodeAddress) {
        self.mismatches[address] = nil
        if self.onceUnreachable.count < Self.addressesMax { self.onceUnreachable.insert(address) }
    }

    /// - Parameter hasJoined: Whether the node has been part of a cluster since it started.
    func isRejected(hasJoined: Bool, now: NIODeadline) -> Bool {
        let current: [NodeAddress: Mismatch] = self.mismatches.filter { now - $0.value.lastSeen < Self.lifetime }
        guard !current.isEmpty else { return false }
        // Count each address family separately, because one node can respond at both an IPv4 and an IPv6 address.
        let ipv4Count: Int = current.keys.count(where: { $0.isIPv4 })
        if max(ipv4Count, current.count - ipv4Count) > 1 { return true }
        // Expect the other node to treat its key as wrong only if it is new and has contacted this node. A node that
        // makes no contact, such as a seed without a join list, gets no mismatched response.
        let otherYields: Bool = self.wasContacted && current.values.allSatisfy { $0.isNewAddress }
        return !hasJoined && !otherYields
    }
}

extension WireError {
    /// Whether the two sides have different cluster keys, or only one has a key.
    var isKeyMismatch: Bool { self == .wrongKey || self == .encrypted || self == .notEncrypted }
}
