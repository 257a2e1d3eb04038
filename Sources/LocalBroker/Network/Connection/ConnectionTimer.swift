import NIOCore

/// When a client last sent data, and when its timeouts are next checked.
///
/// `TimerWheel` cannot cancel timers, so this type tracks one pending timer and ignores those that it has replaced.
struct ConnectionTimer {
    /// A client cannot ping in the middle of a packet, so this many bytes of an incomplete packet renew the keep alive.
    /// Fewer bytes do not, so that an occasional byte cannot keep the connection open.
    static var progressBytes: Int { 1024 }

    /// When the last packet arrived, or reading last resumed. The keep alive counts from then.
    var lastPacket: NIODeadline
    /// When data last arrived. Unlike `lastPacket`, it is not advanced by a stall.
    var lastReceived: NIODeadline = .distantPast
    private var bytesSincePacket: Int = 0
    private var checkDue: NIODeadline = .distantPast
    private var timerDue: NIODeadline = .distantPast
    private var reach = TimerReach()

    init(now: NIODeadline) {
        self.lastPacket = now
    }

    @inline(__always)
    mutating func onPacket(now: NIODeadline) { (self.lastPacket, self.bytesSincePacket) = (now, 0) }

    /// Counts bytes before they are decrypted, because a single TLS record can outlast the keep alive.
    @inline(__always)
    mutating func onSocketRead(bytes: Int, now: NIODeadline) {
        self.bytesSincePacket &+= bytes
        if self.bytesSincePacket >= Self.progressBytes { self.onPacket(now: now) }
    }

    /// Replaces the next check.
    ///
    /// - Parameter schedule: sets a timer, and returns when it will fire.
    mutating func check(at due: NIODeadline, now: NIODeadline, schedule: (NIODeadline) -> NIODeadline) {
        self.checkDue = due
        // If the pending timer fires before `due`, it schedules this check again, so no new timer is needed.
        guard self.timerDue <= now || self.timerDue > due else { return }
        self.timerDue = schedule(self.reach.next(until: due, now: now))
    }

    /// A timer has fired. Returns whether the check is due.
    mutating func onTimer(now: NIODeadline, schedule: (NIODeadline) -> NIODeadline) -> Bool {
        guard now >= self.timerDue else { return false }
        self.timerDue = .distantPast
        if now < self.checkDue { self.check(at: self.checkDue, now: now, schedule: schedule) }
        return now >= self.checkDue
    }
}
