internal import NIOCore

#if canImport(Glibc)
internal import Glibc
#else
internal import Darwin
#endif

/// A member under suspicion, and how long it still has to refute.
///
/// This is Lifeguard's dynamic timeout. It is long while there is only one accuser, because the accuser may itself be
/// failing to receive. Every independent confirmation brings the timeout closer to the minimum. Unlike in Lifeguard,
/// confirmations are expected only from members that could still send one, so a survivor does not wait for dead
/// members.
struct Suspicion: Sendable {
    private(set) var start: NIODeadline
    private let minimum: TimeAmount
    private let maximum: TimeAmount
    /// How many confirmations bring the timeout down to the minimum.
    let expected: Int
    /// The members that accuse the suspect, including the first.
    private(set) var accusers: Set<String>

    /// - Parameters:
    ///   - members: The active members of the cluster, this node and the suspect included.
    ///   - isDynamic: If false, the timeout is the minimum from the start, as in plain SWIM.
    init(from accuser: String, members: Int, profile: GossipProfile, isDynamic: Bool = true, now: NIODeadline) {
        let scale = max(1, log10(Double(max(1, members))))
        let minimum = Double(profile.suspicionMultiplier) * scale * Double(profile.probeInterval.nanoseconds)
        self.start = now
        self.minimum = .nanoseconds(Int64(minimum))
        self.maximum = .nanoseconds(Int64(minimum) * Int64(profile.suspicionMaxMultiplier))
        let wanted = isDynamic ? max(0, profile.suspicionMultiplier - 2) : 0
        self.expected = members - 2 < wanted ? 0 : wanted
        self.accusers = [accuser]
    }

    var confirmations: Int { self.accusers.count - 1 }

    /// - Returns: Whether the confirmation is new and should be gossiped.
    mutating func confirm(from accuser: String) -> Bool {
        guard self.confirmations < self.expected else { return false }
        return self.accusers.insert(accuser).inserted
    }

    /// - Parameter witnesses: The number of live members that have not accused the suspect yet.
    func deadline(witnesses: Int) -> NIODeadline {
        let expected = min(self.expected, self.confirmations + witnesses)
        guard self.confirmations < expected else { return self.start + self.minimum }
        guard self.confirmations > 0 else { return self.start + self.maximum }
        let share = log(Double(self.confirmations + 1)) / log(Double(expected + 1))
        let span = Double(self.maximum.nanoseconds - self.minimum.nanoseconds)
        let timeout = self.maximum.nanoseconds - Int64(span * share)
        return self.start + .nanoseconds(max(self.minimum.nanoseconds, timeout))
    }

    /// Extends the suspicion, so that time in which this node was not running does not count against the suspect.
    mutating func postpone(by amount: TimeAmount) {
        self.start = self.start + amount
    }
}
