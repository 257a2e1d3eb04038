import Protocol

/// Remembers the retained values from a bridge's remote broker that get a default expiry here. Once the local copy has
/// expired, nothing else could tell the remote broker's stored value from a new one.
///
/// Each topic has a marker `$bridge/seen/HASH`, whose subscription identifier is a hash of the payload.
struct SeenRetained {
    static let prefix: [UInt8] = Array("$bridge/seen/".utf8)
    /// When a session has this many subscriptions, a further topic replaces another one.
    static let countMax: Int = 10_000

    let queue: BridgeQueue

    private var shard: Shard { self.queue.shard }

    func contains(_ message: MessageView) -> Bool {
        self.queue.session.state.subscriptions[FilterKey(Self.marker(of: message))]?.identifier == Self.hash(message)
    }

    /// Records a retained message. Its marker is stored together with its deliveries.
    ///
    /// - Parameter isRouted: false for a delayed message, which must be accepted again after a crash.
    func add(_ message: MessageView, isRouted: Bool) {
        guard self.shard.delivery.ingress?.rules.hasLifetime(forTopicOf: message) == true else { return }
        let marker: [UInt8] = Self.marker(of: message)
        guard isRouted, !message.payload.isEmpty else { return self.remove(marker) }
        if self.queue.setMarker(marker, value: Self.hash(message)),
            self.queue.session.state.subscriptions.count > Self.countMax,
            let other: [UInt8] = self.queue.session.state.subscriptions.keys.lazy.map(\.bytes)
                .first(where: { $0.starts(with: Self.prefix) && $0 != marker })
        {
            self.remove(other)
        }
    }

    private func remove(_ marker: [UInt8]) {
        let change: SubscriptionChange = self.shard.takeChange()
        self.shard.unsubscribe(self.queue.session, from: marker, change)
        self.shard.shared.routes.apply(change.operations)
    }

    private static func marker(of message: MessageView) -> [UInt8] {
        Self.prefix + String(StableHash.hash(message.topic), radix: 16).utf8
    }

    /// In the range of a subscription identifier.
    private static func hash(_ message: MessageView) -> UInt32 {
        1 + UInt32(StableHash.hash(message.payload) % UInt64(VariableByteInteger.max))
    }
}
