import DunlinBridgeCore
import NIOCore

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The TCP options that make a bridge work on a slow link. Used on the channel's event loop.
struct RemoteSocket {
    /// The kernel takes no more while this much is unsent, so a QoS 0 message need not wait behind a backlog.
    private static let unsentBytesMax: SocketOptionValue = 8 << 10

    let channel: any Channel

    func limitUnsentBytes() {
        let option: ChannelOptions.Types.SocketOption = .tcpOption(NIOBSDSocket.Option(rawValue: TCP_NOTSENT_LOWAT))
        // Without the option, the connection works with more delay.
        try? self.channel.syncOptions?.setOption(option, value: Self.unsentBytesMax)
    }

    /// Nil if the system does not report it.
    var state: SocketState? {
        #if os(Linux) && _endian(little)
        guard let socket = self.channel as? any SocketOptionProvider else { return nil }
        // glibc's `tcp_info` lacks the fields of Linux 4.6, so the structure is read as 32-bit words. That is safe
        // because the kernel writes at most the given size, and any bits are valid integers.
        let info: EventLoopFuture<SIMD64<UInt32>> = socket.unsafeGetSocketOption(
            level: NIOBSDSocket.OptionLevel.tcp,
            name: NIOBSDSocket.Option(rawValue: TCP_INFO)
        )
        var state: SocketState?
        // On the event loop, the future is already complete.
        info.assumeIsolated().whenSuccess { words in
            let (segmentSize, unacknowledgedSegments, acknowledged, unsent) = (words[4], words[6], words[30], words[36])
            let queued: Int = Int(clamping: UInt64(segmentSize) * UInt64(unacknowledgedSegments) + UInt64(unsent))
            state = SocketState(acknowledgedBytes: acknowledged, queuedBytes: queued)
        }
        return state
        #else
        return nil
        #endif
    }
}
