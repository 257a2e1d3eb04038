/// Decides when enough peers have the messages that one tick has forwarded.
///
/// *Required* peers have persistent subscribers. *Optional* peers only store retained messages. Optional peers are
/// awaited too, so that a retained message can normally be read at any node once it is acknowledged. A stalled optional
/// peer is not awaited once another node has the messages.
struct PeerQuorum: Sendable {
    private var required: Int = 0
    private var optional: Int = 0
    private var stalled: Int = 0
    /// Another node has confirmed the messages.
    var hasSecondCopy: Bool = false
    /// False once a wait has ended without the confirmation of a peer that the messages depend on (`dependsOn`).
    var isConfirmed: Bool = true

    enum Role: Sendable {
        case required
        case optional
        /// An optional peer that has stopped confirming messages.
        case stalled
    }

    var isReached: Bool { self.required == 0 && self.optional == 0 && (self.stalled == 0 || self.hasSecondCopy) }

    /// Whether a stall of an optional peer would shorten the wait.
    var awaitsSpareCopies: Bool { self.hasSecondCopy && self.optional > 0 }

    mutating func add(_ role: Role) {
        self.count(role, by: 1)
    }

    /// An optional peer has stalled.
    mutating func onStalled() {
        self.optional -= 1
        self.stalled += 1
    }

    /// - Parameter isCopy: the peer is a separate node that receives all retained messages.
    mutating func onResponse(of role: Role, isConfirmed: Bool, isCopy: Bool) {
        self.count(role, by: -1)
        if isConfirmed, isCopy { self.hasSecondCopy = true }
        if !isConfirmed, self.dependsOn(role) { self.isConfirmed = false }
    }

    /// Whether the messages are at risk without a peer's confirmation.
    func dependsOn(_ role: Role) -> Bool { role == .required || !self.hasSecondCopy }

    private mutating func count(_ role: Role, by change: Int) {
        switch role {
        case .required: self.required += change
        case .optional: self.optional += change
        case .stalled: self.stalled += change
        }
    }
}
