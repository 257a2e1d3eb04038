/// The states of a `Session` object, and the transitions between them. An impossible transition traps in tests.
///
/// ```text
///             join             settle              depart               releaseSlot
/// arriving ─────────▶ joining ─────────▶ present ──────────▶ departing ─────────────▶ (gone)
///    │                                    ▲  ▲                 │  ▲
///    ├────────────── settle ──────────────┘  └──── takeBack ───┘  │
///    └─────────────────────────── depart ─────────────────────────┘
/// ```
///
/// An object serves one connection and the offline time after it. When the client connects again or the session
/// migrates, the old object departs and its `SessionState` continues in a new one, which begins as `arriving`. A session
/// that is loaded from storage begins as `present`.
///
/// A present session is *connected* if `Session.connection` is set, and otherwise *offline*. Between `beginMerge` and
/// `endMerge`, it keeps delivering but cannot be handed over. It can still end, but keeps its slot until `endMerge`.
struct SessionLifecycle: Sendable {
    enum Phase: Sendable {
        /// The state is in transit from another shard or node. Messages are queued, and any connection waits for CONNACK.
        case arriving
        /// The state is complete. CONNACK waits until the will is stored and replicated, and earlier wills are delivered.
        case joining
        case present
        /// The session is ending, or moving to another shard or node. Messages are queued and move with it.
        case departing
    }

    enum Origin: Sendable {
        case created
        /// Loaded from storage. The client was connected when the last process ended.
        case loadedConnected
        case loadedOffline
        /// The session only represents the application as a publisher, and has no slot.
        case application
    }

    /// Whether storage has the state that came from another node.
    enum Storage: Sendable {
        case current
        case outdated
        /// The session has just received its stored number, so none of its messages are stored yet.
        case empty
    }

    private enum Slot {
        case held
        /// The routes of another copy of the session may lead to the slot too.
        case merging
        case free
    }

    private(set) var phase: Phase
    let origin: Origin
    /// Routes have referred to the slot, so a delivery may still be in transit after they are removed.
    private(set) var hadRoutes: Bool = false
    /// A copy from another node was merged into the session, which shows that the copy had not ended.
    private(set) var hasMergedCopy: Bool = false
    private var slot: Slot = .held
    private var storage: Storage = .current

    init(_ phase: Phase, origin: Origin = .created) {
        (self.phase, self.origin) = (phase, origin)
    }

    var isMerging: Bool { self.slot == .merging }
    var isUnstored: Bool { self.storage != .current }
    /// Whether the session is present and not merging.
    var isSettled: Bool { self.phase == .present && self.slot == .held }

    mutating func join() { self.move(to: .joining, if: self.phase == .arriving) }

    /// An import settles a present session again.
    mutating func settle() { self.move(to: .present, if: self.phase != .departing && self.slot == .held) }

    mutating func depart() { self.move(to: .departing, if: self.phase == .arriving || self.phase == .present) }

    /// A migration to another node was rolled back.
    mutating func takeBack() { self.move(to: .present, if: self.phase == .departing && self.slot == .held) }

    private mutating func move(to phase: Phase, if isPossible: Bool) {
        assert(isPossible, "a session cannot become \(phase) from \(self)")
        self.phase = phase
    }

    mutating func beginMerge() {
        assert(self.isSettled, "a session cannot begin to merge from \(self)")
        self.slot = .merging
    }

    mutating func endMerge() {
        assert(self.isMerging, "a session cannot end a merge from \(self)")
        self.slot = .held
    }

    /// - Returns: whether the slot may now go to another session. That is true only once.
    mutating func releaseSlot() -> Bool {
        assert(self.phase == .departing, "a session cannot release its slot from \(self)")
        guard self.slot == .held else { return false }
        self.slot = .free
        return true
    }

    mutating func onRouted() { self.hadRoutes = true }

    mutating func onCopyMerged() { self.hasMergedCopy = true }

    /// State from another node has been added, together with its routes.
    mutating func onStateReceived() {
        self.hadRoutes = true
        if self.storage == .current { self.storage = .outdated }
    }

    mutating func onNumbered() {
        if self.storage == .outdated { self.storage = .empty }
    }

    /// - Returns: what storage had before the caller stores the session's state.
    mutating func onStoring() -> Storage { exchange(&self.storage, with: .current) }
}
