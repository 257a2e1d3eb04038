import NIOCore

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Writes directly to a connection's socket, bypassing NIO's pipeline and its queue of pending writes.
///
/// Nearly every flush is one buffer that the socket accepts in full, and the pipeline would then cost more than the
/// system call. After a partial write, the next piece goes to NIO, which waits until the socket is writable.
enum DirectSocket {
    /// How many unsent bytes the kernel buffers for a client. Further bytes wait in the broker, where they are counted
    /// and bounded. The kernel's buffer would otherwise grow to several MiB, which also count against a control group's
    /// memory. The limit does not slow down a fast client.
    static let unsentBytesMax: SocketOptionValue = 256 * 1024

    /// The limit for a client that gets a shared payload without one of the `SocketGrants`.
    static let sharedUnsentBytesMax: Int = 12 * 1024

    /// `TCP_NOTSENT_LOWAT`.
    static var unsentLimit: NIOBSDSocket.Option {
        #if canImport(Glibc)
        // Swift's Glibc module does not export this constant.
        NIOBSDSocket.Option(rawValue: 25)
        #else
        NIOBSDSocket.Option(rawValue: TCP_NOTSENT_LOWAT)
        #endif
    }

    enum Outcome: Equatable {
        /// How many bytes the socket accepted, possibly none.
        case sent(Int)
        case failed
    }

    /// Whether a read would return data, an error or the end of the stream.
    static func isReadable(_ descriptor: CInt) -> Bool { Self.isReady(descriptor, for: POLLIN) }

    /// Whether the socket is below its limit on unsent bytes, or has failed.
    static func isWritable(_ descriptor: CInt) -> Bool { Self.isReady(descriptor, for: POLLOUT) }

    private static func isReady(_ descriptor: CInt, for event: CInt) -> Bool {
        var request = pollfd(fd: descriptor, events: Int16(event), revents: 0)
        return poll(&request, 1, 0) > 0
    }

    static func setUnsentLimit(of descriptor: CInt, isLow: Bool) {
        var limit: CInt = isLow ? CInt(Self.sharedUnsentBytesMax) : CInt(Self.unsentBytesMax)
        // The kernel reads one `int`. The call fails, harmlessly, for a Unix socket.
        _ = setsockopt(
            descriptor,
            CInt(IPPROTO_TCP),
            Self.unsentLimit.rawValue,
            &limit,
            socklen_t(MemoryLayout<CInt>.size)
        )
    }

    /// Writes several buffers with one system call.
    static func send(_ pieces: [UnsafeRawBufferPointer], to descriptor: CInt) -> Outcome {
        // The kernel only reads the buffers, and only during the call.
        var vector: [iovec] = pieces.map {
            iovec(iov_base: UnsafeMutableRawPointer(mutating: $0.baseAddress), iov_len: $0.count)
        }
        #if canImport(Glibc)
        // Linux checks the limit on unsent bytes only for a new segment. `MSG_EOR` makes the next write begin one.
        let flags: CInt = CInt(MSG_NOSIGNAL) | CInt(MSG_DONTWAIT) | CInt(MSG_EOR)
        #else
        let flags: CInt = MSG_DONTWAIT
        #endif
        let sent: Int = vector.withUnsafeMutableBufferPointer { vector in
            var message: msghdr = msghdr()
            (message.msg_iov, message.msg_iovlen) = (vector.baseAddress, numericCast(vector.count))
            return sendmsg(descriptor, &message, flags)
        }
        return Self.outcome(of: sent)
    }

    static func send(_ bytes: UnsafeRawBufferPointer, to descriptor: CInt) -> Outcome {
        #if canImport(Glibc)
        let sent = Glibc.send(
            descriptor,
            bytes.baseAddress,
            bytes.count,
            Int32(MSG_NOSIGNAL) | Int32(MSG_DONTWAIT)
        )
        #else
        let sent = Darwin.send(descriptor, bytes.baseAddress, bytes.count, MSG_DONTWAIT)
        #endif
        return Self.outcome(of: sent)
    }

    private static func outcome(of sent: Int) -> Outcome {
        if sent >= 0 { return .sent(sent) }
        return errno == EAGAIN || errno == EWOULDBLOCK || errno == EINTR ? .sent(0) : .failed
    }
}
