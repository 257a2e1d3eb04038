import NIOCore

/// Decides when a subscriber's PUBACKs are read in pairs.
///
/// At moderate rates, the event loop wakes up once for a QoS 1 message and again for its PUBACK. While a client sends
/// only PUBACKs that nothing waits for, its socket's low-water mark is raised so that only every second one wakes the
/// loop. PUBLISH, SUBSCRIBE and UNSUBSCRIBE always reach the mark. PINGREQ and DISCONNECT may wait for the next PUBACK,
/// or for at most twice `idleTime`.
struct AckBatching {
    /// The size of a PUBACK without a reason code.
    static let packetBytes: Int = 4
    static let lowWaterMark: CInt = 5
    /// Batching ends after this long without a read. It is also the interval between checks.
    static let idleTime: TimeAmount = .milliseconds(100)
    /// Batching starts after this many reads within `streakTime`. At lower rates, the checks cost more than it saves.
    static let streakLength: UInt8 = 16
    static let streakTime: TimeAmount = .milliseconds(600)
    /// A message with an unread PUBACK counts against the session's limits, so it must be a small part of them.
    static let maximumPayloadBytes: Int = 4096
    static let minimumWindow: Int = 16
    static let minimumQueueBytes: Int = 64 * maximumPayloadBytes

    private var streakStart: NIODeadline = .distantPast
    private var streak: UInt8 = 0
    private(set) var isActive: Bool = false

    /// Whether a read that starts at a packet boundary consists of a few PUBACKs. Longer reads are batches already.
    static func isShortRun(_ bytes: RawSpan) -> Bool {
        let count: Int = bytes.byteCount
        guard count > 0, count <= 8 * Self.packetBytes, count % Self.packetBytes == 0 else { return false }
        // The load checks its bounds, and any two bytes are a valid integer.
        for offset in stride(from: 0, to: count, by: Self.packetBytes)
        where bytes.unsafeLoadUnaligned(fromByteOffset: offset, as: UInt16.self).bigEndian != 0x4002 {
            return false
        }
        return true
    }

    /// Counts a read that acknowledged all messages in flight. Returns whether batching starts.
    mutating func onAcknowledged(now: NIODeadline) -> Bool {
        guard !self.isActive else { return false }
        if self.streak == 0 || now - self.streakStart > Self.streakTime {
            self.streak = 0
            self.streakStart = now
        }
        self.streak += 1
        self.isActive = self.streak == Self.streakLength
        return self.isActive
    }

    /// Starts counting again. Returns whether this ends batching.
    mutating func reset() -> Bool {
        self.streak = 0
        return exchange(&self.isActive, with: false)
    }
}
