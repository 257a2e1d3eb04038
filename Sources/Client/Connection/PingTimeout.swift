import NIOCore

/// The wait for PINGRESP. It starts over whenever TCP delivers bytes that were written before PINGREQ, which can take
/// minutes after a large message. Later bytes do not count, because the kernel of a frozen server acknowledges them
/// too.
struct PingTimeout {
    private let duration: TimeAmount
    private var deadline: NIODeadline
    private var acknowledgedBytes: UInt64
    /// The value of `acknowledgedBytes` once everything before PINGREQ has been delivered.
    private let pingPosition: UInt64

    /// - Parameter undeliveredBytes: the bytes that are ahead of PINGREQ.
    init(_ duration: TimeAmount, acknowledgedBytes: UInt64, undeliveredBytes: Int, now: NIODeadline) {
        self.duration = duration
        self.deadline = now + duration
        self.acknowledgedBytes = acknowledgedBytes
        self.pingPosition = acknowledgedBytes + UInt64(undeliveredBytes)
    }

    mutating func hasExpired(acknowledgedBytes: UInt64, now: NIODeadline) -> Bool {
        if self.acknowledgedBytes < min(acknowledgedBytes, self.pingPosition) {
            self.acknowledgedBytes = acknowledgedBytes
            self.deadline = now + self.duration
        }
        return now > self.deadline
    }
}
