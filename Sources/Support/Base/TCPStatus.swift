package import NIOCore

#if canImport(Glibc)
import Glibc
#endif

/// How far the kernel has delivered the output of a TCP connection.
package struct TCPStatus {
    /// The bytes that the other host has acknowledged since the connection began.
    package let acknowledgedBytes: UInt64
    /// The bytes that the kernel has accepted, and that are unsent or unacknowledged.
    package let undeliveredBytes: Int
    /// An estimate of the undelivered bytes that the other host has received behind a lost segment.
    package let outOfOrderBytes: Int
    /// How many more bytes the congestion window and the other host's window allow to be sent now.
    package let sendableBytes: Int
    /// The shortest round trip of the last few minutes.
    package let minimumRoundTrip: TimeAmount
    /// The bytes in both directions, with retransmissions but without headers.
    package let transferredBytes: UInt64
    /// The packets in both directions. The counter may wrap.
    package let packets: UInt32
    /// The size of each packet's IP and TCP headers.
    package let headerBytes: Int

    /// Returns nil for other transports, for a closed channel, and on systems other than Linux. Call it on the
    /// channel's event loop.
    package init?(of channel: any Channel) {
        #if canImport(Glibc) && _endian(little)
        guard channel.remoteAddress?.port != nil,
            let descriptor = try? channel.pipeline.syncOperations.withUnsafeTransportIfAvailable(of: CInt.self, { $0 })
        else { return nil }
        var undelivered: CInt = 0
        // glibc's `tcp_info` lacks the fields of Linux 4.6, so the structure is read as 32-bit words. That is safe
        // because the kernel writes at most the given size, and any bits are valid integers.
        var words = SIMD64<UInt32>()
        var size = socklen_t(MemoryLayout.size(ofValue: words))
        // On a socket, TIOCOUTQ is SIOCOUTQ, which writes one `int`.
        guard ioctl(descriptor, UInt(TIOCOUTQ), &undelivered) == 0,
            getsockopt(descriptor, CInt(IPPROTO_TCP), TCP_INFO, &words, &size) == 0
        else { return nil }
        self.acknowledgedBytes = UInt64(words[31]) << 32 | UInt64(words[30])
        self.undeliveredBytes = max(0, Int(undelivered))
        // The kernel counts these in segments, so each is assumed to have the average size.
        let (segmentsInFlight, segmentsOutOfOrder, unsentBytes) = (Int(words[6]), Int(words[7]), Int(words[36]))
        let bytesInFlight = max(0, self.undeliveredBytes - unsentBytes)
        self.outOfOrderBytes = bytesInFlight / max(1, segmentsInFlight) * segmentsOutOfOrder
        // Linux reports the other host's window from version 5.4 on.
        let receiveWindow: Int = size >= 58 * 4 ? Int(words[57]) : .max
        let congestionWindow: Int = Int(words[20]) * Int(words[4])
        self.sendableBytes = max(0, min(congestionWindow, receiveWindow) - self.undeliveredBytes)
        self.minimumRoundTrip = .microseconds(Int64(words[37]))
        // Linux reports the sent bytes from version 4.19 on.
        let sent: UInt64 = max(self.acknowledgedBytes, UInt64(words[51]) << 32 | UInt64(words[50]))
        self.transferredBytes = sent &+ (UInt64(words[33]) << 32 | UInt64(words[32]))
        self.packets = words[34] &+ words[35]
        let hasTimestamps: Bool = words[1] >> 8 & 1 != 0
        self.headerBytes = (channel.remoteAddress?.protocol == .inet6 ? 60 : 40) + (hasTimestamps ? 12 : 0)
        #else
        return nil
        #endif
    }
}
