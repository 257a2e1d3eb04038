import LocalBroker
import Logging
package import NIOCore
import NIOPosix

/// Creates the connections of links. Everything is called on the link loop.
package protocol LinkTransport {
    /// Opens a port; 0 selects a free one.
    ///
    /// - Parameter initialize: adds the handlers to the channel of an accepted connection.
    func listen(
        host: String,
        port: Int,
        initialize: @escaping @Sendable (any Channel) throws -> Void
    ) -> EventLoopFuture<any Channel>

    /// Opens a connection.
    ///
    /// - Parameter initialize: adds the handlers to its channel.
    func connect(
        to address: SocketAddress,
        timeout: TimeAmount,
        initialize: @escaping @Sendable (any Channel) throws -> Void
    ) -> EventLoopFuture<any Channel>
}

/// Uses TCP connections for links.
struct SocketTransport: LinkTransport {
    static let waterMarks = ChannelOptions.Types.WriteBufferWaterMark(low: 128 << 10, high: 512 << 10)

    let loop: any EventLoop
    let logger: Logger

    func listen(
        host: String,
        port: Int,
        initialize: @escaping @Sendable (any Channel) throws -> Void
    ) -> EventLoopFuture<any Channel> {
        ServerBootstrap(group: self.loop)
            .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
            .serverChannelInitializer { [logger] channel in
                channel.eventLoop.makeCompletedFuture {
                    try AcceptPause.add(to: channel, leaving: .peers, logger: logger)
                }
            }
            .childChannelOption(.tcpOption(.tcp_nodelay), value: 1)
            .childChannelOption(.recvAllocator, value: FixedSizeRecvByteBufferAllocator(capacity: 64 << 10))
            .childChannelInitializer { channel in channel.eventLoop.makeCompletedFuture { try initialize(channel) } }
            .bind(host: host, port: port)
    }

    func connect(
        to address: SocketAddress,
        timeout: TimeAmount,
        initialize: @escaping @Sendable (any Channel) throws -> Void
    ) -> EventLoopFuture<any Channel> {
        ClientBootstrap(group: self.loop)
            .connectTimeout(timeout)
            .channelOption(.tcpOption(.tcp_nodelay), value: 1)
            .channelOption(.writeBufferWaterMark, value: Self.waterMarks)
            .channelInitializer { channel in channel.eventLoop.makeCompletedFuture { try initialize(channel) } }
            .connect(to: address)
    }
}
