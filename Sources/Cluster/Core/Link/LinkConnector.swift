package import NIOCore

/// Decides when to connect to a peer, and whether a failure proves that the peer's process is dead.
///
/// A broken link is reopened at once. If that fails, the delay starts at 50 ms and doubles up to half a second, with
/// jitter. Attempts continue as long as the member is alive. Links that keep breaking right after their hello back off
/// in the same way. The caller supplies time and randomness.
package struct LinkConnector: Hashable, Sendable {
    /// How an attempt or a connection ended.
    package enum Ending: Hashable, Sendable {
        /// The host has refused the connection, so no process listens on the port.
        case connectionRefused
        /// The peer's address responded with the peer's name and another boot epoch: the process has been replaced.
        case restarted
        /// The peer has announced that it is stopping. That is no proof of death; gossip reports whether it has left.
        case peerStopping
        /// Anything else: a timeout, a reset, an unresponsive peer or a refused hello.
        case other
    }

    /// What the shell has to do now.
    package struct Instruction: Hashable, Sendable {
        /// How long to wait before connecting.
        package var retryAfter: TimeAmount
        /// Whether the peer's process is proven dead, and not merely unreachable.
        package var isProofOfDeath: Bool
    }

    package static let backoffMin = TimeAmount.milliseconds(50)
    package static let backoffMax = TimeAmount.milliseconds(500)

    /// A link that lasts this long counts as successful.
    private static let briefTime: TimeAmount = .milliseconds(500)

    private var failures = 0
    /// The number of consecutive links that have ended within `briefTime`.
    private var briefLinks: Int = 0
    private var upSince: NIODeadline?
    /// Whether the peer's current process has accepted a direct link and not closed it gracefully. Only then does a
    /// refused connection prove that the process is dead. Otherwise, the peer's listener may not be open yet.
    private var wasUp = false

    package init() {}

    /// The hello was accepted.
    ///
    /// - Parameter isDirect: whether the link has no relay. A refused connection proves the peer's death only after a
    ///   direct link.
    package mutating func onUp(isDirect: Bool, now: NIODeadline) {
        self.upSince = now
        self.failures = 0
        if isDirect { self.wasUp = true }
    }

    /// How long to wait before another attempt at a direct connection while a relay carries the link.
    package static func relayedRetry(using generator: inout some RandomNumberGenerator) -> TimeAmount {
        let most = Self.backoffMax.nanoseconds
        return .nanoseconds(.random(in: most / 2...most, using: &generator))
    }

    /// The attempt or the connection has ended.
    package mutating func onDown(
        _ ending: Ending,
        wasConnected: Bool,
        now: NIODeadline,
        using generator: inout some RandomNumberGenerator
    ) -> Instruction {
        if ending == .peerStopping { self.wasUp = false }
        let isProof = ending == .restarted || (ending == .connectionRefused && self.wasUp)
        if wasConnected, let since = self.upSince.take() {
            self.briefLinks = now - since < Self.briefTime ? self.briefLinks + 1 : 0
            self.failures += max(0, self.briefLinks - 2)
        }
        if wasConnected, self.failures == 0 {
            self.failures = 1
            return Instruction(retryAfter: .zero, isProofOfDeath: isProof)
        }
        self.failures += 1
        let steps = min(max(0, self.failures - 2), 5)
        let backoff = min(Self.backoffMin.nanoseconds << Int64(steps), Self.backoffMax.nanoseconds)
        // Half of the delay is random, so that peers that lost a node together do not all reconnect at once.
        let jittered = backoff / 2 + Int64.random(in: 0...(backoff / 2), using: &generator)
        return Instruction(retryAfter: .nanoseconds(jittered), isProofOfDeath: isProof)
    }
}
