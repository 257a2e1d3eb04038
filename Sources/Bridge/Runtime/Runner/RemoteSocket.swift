import DunlinBridgeCore
import DunlinCompression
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
    let stream: ZstdStreamHandler?

    var roundTrip: TimeAmount? { TCPStatus(of: self.channel)?.minimumRoundTrip }

    func limitUnsentBytes() {
        let option: ChannelOptions.Types.SocketOption = .tcpOption(NIOBSDSocket.Option(rawValue: TCP_NOTSENT_LOWAT))
        // Without the option, the connection works with more delay.
        try? self.channel.syncOptions?.setOption(option, value: Self.unsentBytesMax)
    }

    /// The socket's acknowledged and queued bytes; nil if the system does not report TCP statistics.
    var state: SocketState? {
        guard let status = TCPStatus(of: self.channel) else { return nil }
        // Reading the option fails only if the connection has ended.
        let inPipeline: Int = (try? self.channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 0
        return SocketState(
            acknowledgedBytes: UInt32(truncatingIfNeeded: status.acknowledgedBytes),
            queuedBytes: self.stream?.contentBytes(ofLast: status.undeliveredBytes + inPipeline)
                ?? status.undeliveredBytes
        )
    }
}
