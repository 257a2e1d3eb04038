import NIOCore
import NIOPosix
import NIOSSL

/// The settings of the layers below MQTT, with the TLS files loaded. Used by clients and bridges.
package struct ClientTransport: Sendable {
    let tls: ClientTLS
    /// Nil if no server uses TLS.
    let tlsContext: NIOSSLContext?
    /// The time limit for the TCP connection. All handshakes on that connection then share a second limit of this
    /// length.
    let timeout: TimeAmount
    /// If set, sockets are opened to the proxy, and the caller resolves its address instead of the server's.
    package var proxy: HTTPProxy?
    private let localAddress: String?

    /// Blocks to read the TLS files if one of the servers uses TLS.
    package init(
        for servers: [ServerAddress],
        tls: ClientTLS,
        localAddress: String?,
        timeoutSeconds: Int
    ) throws(MQTTError) {
        self.tls = tls
        self.tlsContext = servers.contains(where: \.isEncrypted) ? try tls.context() : nil
        self.timeout = .seconds(Int64(timeoutSeconds))
        self.localAddress = localAddress
    }

    /// Uses the first of the addresses that accepts a TCP connection.
    func openSocket(
        to server: ServerAddress,
        _ addresses: ResolvedAddresses,
        on eventLoop: any EventLoop
    ) -> EventLoopFuture<any Channel> {
        var bootstrap: ClientBootstrap = ClientBootstrap(group: eventLoop).connectTimeout(self.timeout)
        if let address = self.localAddress {
            do {
                bootstrap = bootstrap.bind(to: try SocketAddress(ipAddress: address, port: 0))
            } catch {
                return eventLoop.makeFailedFuture(error)
            }
        }
        if server.transport == .unixSocket { return bootstrap.connect(unixDomainSocketPath: server.path) }
        return bootstrap.channelOption(.tcpOption(.tcp_nodelay), value: 1).resolver(addresses)
            .connect(host: server.host, port: server.port)
    }
}
