/// Decides when a member that is kept busy by new jobs accepts older ones from offline members. A value without I/O or
/// clock.
///
/// When a member is given a moved job, the messages waiting in its queue are counted. Its next turn begins once it has
/// been sent that many messages, so a stuck member gets no turn. A turn admits one older job for each message sent in
/// the meantime, which gives the older jobs half of the member's time.
struct OlderJobTurns {
    private static let countMax: Int = 512

    private var sentBefore: UInt64
    private var waitingBefore: Int
    private var remaining: Int = 0

    /// - Parameter sent: how many messages the member's connection has been sent.
    init(sent: UInt64, waiting: Int) {
        (self.sentBefore, self.waitingBefore) = (sent, waiting)
    }

    var isOpen: Bool { self.remaining > 0 }

    /// - Parameter room: how many more jobs the member's queue can safely hold.
    mutating func review(sent: UInt64, room: Int) {
        // A new connection counts from zero.
        self.sentBefore = min(self.sentBefore, sent)
        let taken = Int(clamping: sent - self.sentBefore)
        guard self.isOpen || taken >= self.waitingBefore else { return }
        self.remaining = max(0, min(self.isOpen ? self.remaining : taken, room, Self.countMax))
    }

    /// - Returns: whether this job has ended a turn.
    mutating func onMoved(sent: UInt64, waiting: Int) -> Bool {
        (self.sentBefore, self.waitingBefore) = (sent, waiting)
        guard self.isOpen else { return false }
        self.remaining -= 1
        return !self.isOpen
    }
}
