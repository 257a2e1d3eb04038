import DunlinBridgeCore
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The TCP options that make a bridge work on a slow link. Used on the channel's event loop.
struct RemoteSocket {
    /// The kernel accepts no more data while this many bytes are unsent, so a QoS 0 message need not wait behind a
    /// backlog.
    private static let unsentBytesMax: SocketOptionValue = 8 << 10

    let channel: any Channel

    func limitUnsentBytes() {
        let option: ChannelOptions.Types.SocketOption = .tcpOption(NIOBSDSocket.Option(rawValue: TCP_NOTSENT_LOWAT))
        // Without the option, the connection works with more delay.
        try? self.channel.syncOptions?.setOption(option, value: Self.unsentBytesMax)
    }

    /// The socket's acknowledged and queued bytes; nil if the system does not report TCP statistics.
    var state: SocketState? {
        guard let status = TCPStatus(of: self.channel) else { return nil }
        return SocketState(
            acknowledgedBytes: UInt32(truncatingIfNeeded: status.acknowledgedBytes),
            queuedBytes: status.undeliveredBytes
        )
    }
}
