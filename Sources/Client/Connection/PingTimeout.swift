import NIOCore

/// The timeout for PINGRESP. It restarts whenever TCP delivers bytes that were written before PINGREQ, because
/// delivering a large message can take minutes. Bytes written after PINGREQ do not restart it, because the kernel of a
/// frozen server acknowledges them too.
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
