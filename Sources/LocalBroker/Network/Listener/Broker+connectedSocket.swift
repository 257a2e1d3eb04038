import NIOCore
import NIOPosix

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

extension Broker {
    /// Opens an in-process connection to this broker, for a client that arrived through another server. The stream must
    /// begin with a PROXY header that names the client, followed by a WebSocket request for `/mqtt`.
    ///
    /// - Returns: the client's end, which the caller owns; nil if there are no more sockets.
    package func connectWebSocket(forAdministrator: Bool = false) async -> CInt? {
        let reserve: DescriptorReserve = forAdministrator ? .http : .clients
        let claimed = reserve.claim(upTo: 2)
        defer { reserve.release(claimed) }
        guard claimed == 2 else { return nil }
        var ends: [CInt] = [-1, -1]
        #if canImport(Glibc)
        let type = CInt(SOCK_STREAM.rawValue)
        #else
        let type = SOCK_STREAM
        #endif
        let console = BrokerConfiguration.Listener(
            name: "console",
            host: "",
            port: 0,
            webSocket: .init(path: "/mqtt"),
            acceptsProxyProtocol: true
        )
        let listener: BrokerConfiguration.Listener = self.shared.configuration.withListenerAccess(console)
        // The context reads files only for TLS, so this neither blocks nor throws.
        guard
            let context = try? ListenerContext(
                listener,
                of: self.shared.configuration,
                isForConsole: true,
                isForAdministrator: forAdministrator
            ),
            let shard = self.shards.randomElement(), socketpair(AF_UNIX, type, 0, &ends) == 0
        else { return nil }
        let connected = try? await ClientBootstrap(group: shard.eventLoop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture { try context.addHandlers(to: channel, shard: shard.value) }
            }
            .withConnectedSocket(ends[0]).get()
        guard connected == nil else { return ends[1] }
        // NIO has closed the broker's end.
        close(ends[1])
        return nil
    }
}
