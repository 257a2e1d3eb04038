import NIOCore
import Support
import Synchronization

/// The extra state of a bridge's local session. None of it is stored or migrates. Owned by the shard's event loop.
final class BridgeSession {
    static let prefix: String = SpecialClientID.bridgePrefix
    /// The suffix after the bridge's name in the client ID of the bridge's dead-letter queue.
    static let deadLetterSuffix: String = "/dead-letters"

    let name: String
    let holdsDeadLetters: Bool
    /// The cached state of `MissedRetained`; nil until it is read from the session's markers.
    var missed: MissedRetained.Summary?
    /// Retained messages that were forwarded at QoS 0 and may still be lost with the connection, oldest first.
    var unconfirmed: CircularBuffer<MissedRetained.Change> = []
    var remoteRetained: RemoteRetained?
    /// The current connection has received the remote broker's retained messages.
    var hasReadRemote: Bool = false
    /// The queue's configured size at the last check, and its actual size when that setting took effect or its limit
    /// was last met.
    var oversize: (setting: Int?, bytes: Int)?
    var unstored: UnstoredBacklog = UnstoredBacklog()
    /// The message being queued was published at QoS 0, so no publisher waits for its write.
    var isQueuingUnacknowledged: Bool = false
    /// All stored messages from this number on were published at QoS 0.
    var firstUnacknowledged: UInt64 = .max
    var dropLines: WindowedRateLimit = WindowedRateLimit(in: .seconds(60))
    /// The number of waiting messages whose packet identifiers the remote broker may already hold. Storage does not
    /// record which messages were sent.
    private var possiblySent: Int = BridgeSessionConnection.windowMax
    private let registry: BridgeRegistry
    private var cachedGeneration: Int = -1
    private var cachedPolicy: BridgeSessionPolicy?

    init(_ clientID: ClientID, registry: BridgeRegistry) {
        let path: Substring = clientID.text.dropFirst(Self.prefix.count)
        self.holdsDeadLetters = path.hasSuffix(Self.deadLetterSuffix)
        self.name = String(path.dropLast(self.holdsDeadLetters ? Self.deadLetterSuffix.count : 0))
        self.registry = registry
    }

    /// Nil if the session is orphaned: this node has no bridge with its name.
    var policy: BridgeSessionPolicy? {
        let generation: Int = self.registry.generation.load(ordering: .acquiring)
        if generation != self.cachedGeneration {
            self.cachedGeneration = generation
            self.cachedPolicy = self.registry.policy(of: self.name)
            if self.holdsDeadLetters { self.cachedPolicy?.maximumAgeSeconds = nil }
        }
        return self.cachedPolicy
    }

    func countDropped(_ count: Int) {
        self.registry.addDropped(count, of: self.name)
    }

    var mayHaveSentWaiting: Bool { self.possiblySent > 0 }

    /// Whether the waiting QoS 2 message that is being discarded needs a PUBREL. Without one, the remote could mistake
    /// a later message with the same identifier for a duplicate.
    func needsRelease() -> Bool {
        guard self.possiblySent > 0, !self.holdsDeadLetters else { return false }
        self.possiblySent -= 1
        return true
    }
}

@available(*, unavailable)
extension BridgeSession: Sendable {}

extension ClientID {
    var isReserved: Bool { self.text.utf8.starts(with: BridgeSession.prefix.utf8) }
    var isBridge: Bool { self.isReserved && !self.holdsJobs }
}

extension Session {
    @inline(__always)
    var isQueuingUnacknowledged: Bool { self.isBridge && self.bridge?.isQueuingUnacknowledged == true }

    /// Sets the `isBridge` option in the routes of a bridge's session. Neither storage nor a `SessionImage` has that
    /// option.
    func marked(_ operations: [RouteOperation]) -> [RouteOperation] {
        guard self.isBridge else { return operations }
        return operations.map { (operation: RouteOperation) -> RouteOperation in
            guard case .subscribe(let filter, var route) = operation else { return operation }
            route.options.isBridge = true
            return .subscribe(filter: filter, route)
        }
    }
}

extension SubscriptionOptions {
    /// Whether the session belongs to a bridge. If so, its policy decides whether messages are upgraded to `qos`, so
    /// that reloading the policy need not change any routes.
    var isBridge: Bool {
        get { self.rawValue & 0b1000_0000 != 0 }
        set { self.rawValue = self.rawValue & ~0b1000_0000 | (newValue ? 0b1000_0000 : 0) }
    }
}
