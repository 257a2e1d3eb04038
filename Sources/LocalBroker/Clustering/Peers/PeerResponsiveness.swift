import NIOCore

/// Decides how long publishers wait for a peer that is linked, but slow to confirm messages.
///
/// After one timeout the peer is *overdue*: no publisher waits for it until it has confirmed the messages that were
/// outstanding then. Because a failing disk stalls repeatedly, a *probation* with a short timeout follows.
struct PeerResponsiveness: Sendable {
    private static let probationTime: TimeAmount = .minutes(5)
    private static let shortTimeout: TimeAmount = .milliseconds(500)

    /// The position that an overdue peer must confirm, and the time since which its confirmation has been awaited.
    private var debt: (position: UInt64, since: NIODeadline)?
    private var probationEnd: NIODeadline = .distantPast
    /// The confirmed position and when it was first seen; nil while the peer has confirmed everything.
    private var stall: (position: UInt64, since: NIODeadline)?

    var isOverdue: Bool { self.debt != nil }

    func isOnProbation(at now: NIODeadline) -> Bool { now < self.probationEnd }

    /// - Parameter writeDelay: how long a healthy peer may defer its writes.
    func timeout(normal: TimeAmount, writeDelay: TimeAmount, now: NIODeadline) -> TimeAmount {
        self.isOnProbation(at: now) ? min(normal, Self.shortTimeout + writeDelay) : normal
    }

    /// How long the peer has had unconfirmed messages without confirming any.
    func stallTime(at now: NIODeadline) -> TimeAmount { now - (self.stall?.since ?? now) }

    /// - Parameter sent: the position of the last message for the peer.
    mutating func onTimeout(sent: UInt64, waitingSince: NIODeadline) {
        if self.debt == nil { self.debt = (sent, waitingSince) }
    }

    mutating func onConfirmed(through position: UInt64) {
        if let debt, position >= debt.position { self.debt = nil }
    }

    /// Call it every second, and after a timeout.
    mutating func onCheck(sent: UInt64, confirmed: UInt64, normal: TimeAmount, now: NIODeadline) {
        if confirmed >= sent {
            self.stall = nil
        } else if self.stall?.position != confirmed {
            self.stall = (confirmed, now)
        }
        // A link can fill up with messages for which no publisher waits.
        if let stall, now - stall.since >= normal {
            self.onTimeout(sent: sent, waitingSince: stall.since)
        }
        // Short timeouts alone do not prolong the probation, which would then never end for a distant peer.
        if let debt, now - debt.since >= normal { self.probationEnd = now + Self.probationTime }
    }
}
