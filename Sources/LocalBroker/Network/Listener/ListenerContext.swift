import NIOCore
import NIOHTTP1
import NIOSSL
import Protocol
import Synchronization

/// The settings and state that the connections of one listener share.
final class ListenerContext: Sendable {
    let configuration: BrokerConfiguration.Listener
    /// The certificates in force; nil for a listener without TLS.
    let tls: TLSContext?
    /// The web origins that may open a WebSocket.
    private let origins: WebSocketOrigins
    /// The largest payload of a WebSocket frame, in bytes.
    private let webSocketPayloadMax: Int
    let mountPoint: MountPoint?
    /// Whether incoming messages need extra checks, because of a mount point, a restriction on QoS or retained
    /// messages, or a bridge.
    let checksMessages: Bool
    /// The current limit on the rate of new connections. Unlike `configuration.connectRate`, it can change at run time.
    let connectRate: Mutex<BrokerConfiguration.Rate?>
    /// The largest first packet, in bytes.
    let connectSizeMax: Int
    /// Whether messages are collected and written every `Connection.pace`, instead of at the end of each tick.
    var isPaced: Bool { self.isForConsole }
    /// Whether the connections arrive through the web console's port.
    let isForConsole: Bool
    /// The web console has authenticated this host's administrator, who needs no MQTT credentials.
    let isForAdministrator: Bool
    /// Whether no handler is between the socket and `Connection`, which then receives the socket's reads directly.
    let isBare: Bool
    /// Whether the socket sends exactly what `Connection` writes.
    let writesToSocket: Bool
    /// Set for the link of a bridge, which has no socket.
    let bridgeName: String?
    /// The number of open connections, including those that have sent nothing yet.
    let openConnections = Atomic<Int>(0)

    /// - Throws: `TLSFileError` if a certificate or key cannot be used. Reads files, which blocks.
    init(
        _ configuration: BrokerConfiguration.Listener,
        of broker: BrokerConfiguration,
        isForConsole: Bool = false,
        isForAdministrator: Bool = false,
        bridgeName: String? = nil
    ) throws(TLSFileError) {
        self.isForConsole = isForConsole
        self.isForAdministrator = isForAdministrator
        self.bridgeName = bridgeName
        self.configuration = configuration
        self.mountPoint = configuration.mountPoint.flatMap { MountPoint($0) }
        self.checksMessages =
            self.mountPoint != nil || configuration.maximumQoS < .exactlyOnce || !broker.allowsRetained
            || bridgeName != nil
        self.writesToSocket = configuration.tls == nil && configuration.webSocket == nil && bridgeName == nil
        self.isBare = self.writesToSocket && !configuration.acceptsProxyProtocol
        self.connectRate = Mutex(configuration.connectRate)
        self.connectSizeMax =
            bridgeName == nil ? min(broker.maximumConnectSize, broker.maximumPacketSize) : FrameScanner.packetSizeMax
        self.origins = WebSocketOrigins(configuration, of: broker)
        if let options = configuration.tls {
            self.tls = try TLSContext(options, isWebSocket: configuration.webSocket != nil)
        } else {
            self.tls = nil
        }
        // One frame may contain several packets, and a client need not know where they end.
        self.webSocketPayloadMax = broker.maximumPacketSize + 64 * 1024
    }

    /// Puts the handlers of a new connection into its channel, from the socket inwards.
    func addHandlers(to channel: any Channel, shard: Shard) throws {
        let pipeline = channel.pipeline.syncOperations
        let connection = Connection(shard: shard, listener: self)
        if let options = channel.syncOptions {
            try options.setOption(.maxMessagesPerRead, value: 1)
            // When `Connection` writes to the socket itself, NIO's buffer never exceeds the default water mark.
            if !self.writesToSocket {
                try options.setOption(.writeBufferWaterMark, value: .init(low: 64 * 1024, high: 256 * 1024))
            }
            try options.setOption(.recvAllocator, value: shard.buffers.makeReadAllocator(isEncrypted: self.tls != nil))
        }
        if !self.isBare { try pipeline.addHandler(ReadBufferHandler(connection, isEncrypted: self.tls != nil)) }
        if self.configuration.acceptsProxyProtocol { try pipeline.addHandler(ProxyHeaderHandler(connection)) }
        if let tls {
            let handler: NIOSSLServerHandler = try tls.makeHandler { connection.onChainRefused($0) }
            try pipeline.addHandlers(IdleTLSBuffers.around(handler))
            if let limiter = TLSRecordLimiter(recordSize: tls.options.recordSize) {
                try pipeline.addHandler(limiter, position: .after(handler))
            }
        }
        if let options = self.configuration.webSocket {
            let handler = WebSocketHandler(
                path: options.path,
                origins: self.origins,
                shard: shard,
                payloadMax: self.webSocketPayloadMax,
                onHeaders: { connection.onWebSocketRequest($0) }
            )
            try pipeline.addHandler(handler)
        }
        try pipeline.addHandler(connection)
    }
}
