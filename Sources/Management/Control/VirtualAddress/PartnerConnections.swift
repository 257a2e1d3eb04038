package import LocalBroker
package import NIOCore

/// The state that a node's partners have reported about the virtual address. This type performs no I/O and reads no
/// clock.
package struct PartnerConnections: Sendable {
    private struct Partner {
        var isHeld: Bool = false
        var open: [UInt64: VirtualClient.Endpoint] = [:]
    }

    /// How long a closed connection stays listed. Its client may still consider it open, because a host that has lost
    /// the address can no longer notify clients when it closes their connections.
    private static let lingerTime: TimeAmount = .seconds(30)
    private static let lingeringMax: Int = 100_000

    private var partners: [String: Partner] = [:]
    private var lingering: CircularBuffer<(endpoint: VirtualClient.Endpoint, until: NIODeadline)> = []

    package init() {}

    /// Nil if the partner has not reported.
    package func isHeld(by partner: String) -> Bool? { self.partners[partner]?.isHeld }

    package mutating func apply(_ update: AddressUpdate, now: NIODeadline) {
        var partner = self.partners.removeValue(forKey: update.node) ?? Partner()
        var closed = update.isFirst ? Array(exchange(&partner.open, with: [:]).values) : []
        closed += update.closed.compactMap { partner.open.removeValue(forKey: $0) }
        partner.open.merge(update.opened) { $1 }
        partner.isHeld = update.isHeld
        self.partners[update.node] = partner
        for endpoint in Set(closed).union(update.closedEndpoints) {
            self.lingering.append((endpoint, now + Self.lingerTime))
        }
        while let first = self.lingering.first, first.until <= now || self.lingering.count > Self.lingeringMax {
            self.lingering.removeFirst()
        }
    }

    /// The connections that clients may still believe to be open.
    package func endpoints(now: NIODeadline) -> Set<VirtualClient.Endpoint> {
        let open = self.partners.values.flatMap(\.open.values)
        return Set(open).union(self.lingering.filter { $0.until > now }.map(\.endpoint))
    }
}
