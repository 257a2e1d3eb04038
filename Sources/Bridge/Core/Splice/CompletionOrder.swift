import Protocol

/// Decides when the PUBCOMP packets of incoming messages are sent. MQTT does not prescribe their order.
///
/// mosquitto 2.0.11 sends a whole new window each time its oldest message is completed. A deep backlog would soon be in
/// flight at once, which stalls mosquitto for minutes and makes it reuse identifiers. With unusually many exchanges
/// open, the bridge therefore waits until all are released, and completes the newest first.
struct CompletionOrder {
    private static let openMax: Int = 1_024

    /// The number of PUBREL packets that the local broker has yet to acknowledge.
    private(set) var releases: Int = 0
    private var unreleased: Int = 0
    private var newest: UInt16 = 0
    private var held: [UInt16] = []

    mutating func onPublish(_ packetID: UInt16) {
        self.unreleased += 1
        self.newest = packetID
    }

    mutating func onRelease(_ packetID: UInt16) {
        self.releases += 1
        // Releases arrive in order, so once the newest exchange is released, any older one that is still open has been
        // abandoned.
        self.unreleased = packetID == self.newest ? 0 : max(0, self.unreleased - 1)
    }

    /// Handles a PUBCOMP of the local broker.
    mutating func onComplete(_ packetID: UInt16, _ effects: inout SpliceEffects) {
        guard self.releases > 0 else { return }
        self.releases -= 1
        let waits: Bool = self.unreleased + self.releases > (self.held.isEmpty ? Self.openMax : 0)
        self.held.append(packetID)
        guard !waits || self.held.count >= UInt16.max else { return }
        while let next: UInt16 = self.held.popLast() { effects.sendRemote(.pubComp, next) }
    }
}
