import DunlinClusterTypes

/// A node's clocks at one moment, in milliseconds since the Unix epoch.
package struct LinkClocks: Hashable, Sendable {
    /// The monotonic clock by which messages expire. It is never adjusted while the node runs.
    package var monotonic: UInt64
    package var wall: UInt64

    package init(monotonic: UInt64, wall: UInt64) {
        self.monotonic = monotonic
        self.wall = wall
    }
}

/// Estimates how far a peer's clocks differ from this node's, from the times that the peer sends.
///
/// Network delay inflates each sample, so the smallest difference is the best estimate. Samples older than a few
/// minutes are forgotten, because clocks drift.
package struct PeerClock: Hashable, Sendable {
    /// Clock differences below this many milliseconds are ignored. Clocks that NTP synchronizes can differ by that
    /// much, and nodes hold identical records only if they leave expiry times unchanged.
    static let differenceMin: Int64 = 250
    /// The milliseconds that are subtracted from the measured clock difference, because even the fastest sample was
    /// delayed. No message may get a longer lifetime than its publisher gave it. [MQTT-3.3.2-6]
    static let delayMax: Int64 = 100
    /// After this many samples, a new search for the smallest difference begins.
    static let samplesMax = 120

    private var least = Int64.max
    private var leastBefore = Int64.max
    private var samples = 0
    /// How far the peer's wall clock is ahead of this node's, in milliseconds; nil before the peer has sent it.
    package private(set) var wallLead: Int64?

    package init() {}

    package mutating func onReported(_ peer: LinkClocks, own: LinkClocks) {
        if self.samples == Self.samplesMax {
            self.leastBefore = self.least
            self.least = .max
            self.samples = 0
        }
        self.samples += 1
        self.least = min(self.least, Int64(clamping: own.monotonic) - Int64(clamping: peer.monotonic))
        self.wallLead = Int64(clamping: peer.wall) - Int64(clamping: own.wall)
    }

    /// The offset to add to a time on the peer's clock to convert it to this node's.
    package var shift: Int64 {
        let least = min(self.least, self.leastBefore)
        guard least < .max, least.magnitude >= Self.differenceMin.magnitude else { return 0 }
        return least - Self.delayMax
    }

    /// Whether the wall clocks differ so much that one of them must be wrong.
    package var isFarOff: Bool { self.wallLead.map { $0.magnitude > ClockReading.differenceMax } ?? false }
}
