import NIOCore

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Writes to a connection's socket past NIO's pipeline and its queue of pending writes.
///
/// Nearly every flush is one buffer that the socket takes whole. Then the pipeline would cost more than the system
/// call. What the socket does not take goes to NIO, which waits for room.
enum DirectSocket {
    /// How many unsent bytes the system buffers for a client. More wait here, where they are counted and bounded: the
    /// system's own buffer would grow to some MiB, which count against a control group's memory too. A fast client is
    /// not slowed by this.
    static let unsentBytesMax: SocketOptionValue = 256 * 1024

    /// `TCP_NOTSENT_LOWAT`.
    static var unsentLimit: NIOBSDSocket.Option {
        #if canImport(Glibc)
        // Swift's import of the C library lacks it.
        NIOBSDSocket.Option(rawValue: 25)
        #else
        NIOBSDSocket.Option(rawValue: TCP_NOTSENT_LOWAT)
        #endif
    }

    enum Outcome: Equatable {
        /// How many bytes were taken, possibly none.
        case sent(Int)
        case failed
    }

    /// Whether a read would return data, an error or the end of the stream.
    static func isReadable(_ descriptor: CInt) -> Bool {
        var request = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
        return poll(&request, 1, 0) > 0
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
        if sent >= 0 { return .sent(sent) }
        return errno == EAGAIN || errno == EWOULDBLOCK || errno == EINTR ? .sent(0) : .failed
    }
}
