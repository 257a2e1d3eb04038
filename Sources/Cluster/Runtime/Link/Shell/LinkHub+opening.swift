import DunlinClusterCore
import DunlinCompression
import NIOCore
import NIOSSL
import Support

/// What all outgoing connections have in common: the allowed addresses, TLS and the hello.
extension LinkHub {
    /// Without credentials, this node connects only to private addresses.
    func mayConnect(to address: SocketAddress) -> Bool {
        self.credentials.isProtected || AddressRule.isPrivate(address)
    }

    /// Opens a connection with these handlers.
    func open(
        to address: SocketAddress,
        _ handlers: @escaping () throws -> [any ChannelHandler]
    ) -> EventLoopFuture<any Channel>.Isolated {
        let bound = NIOLoopBound(handlers, eventLoop: self.loop)
        return self.transport
            .connect(to: address, timeout: self.configuration.connectTimeout) { channel in
                try channel.pipeline.syncOperations.addHandlers(bound.value())
            }
            .assumeIsolated()
    }

    /// Identifies this node and the intended acceptor on a new connection.
    func sendHello(
        to name: String,
        epoch: UInt64,
        lane: UInt8 = LinkProtocol.messageLane,
        stream: UInt64,
        via: String? = nil,
        on channel: any Channel
    ) {
        // A promoted replica and its host are one process, so compression would only cost CPU time.
        let isLocal =
            (name.isPromotedReplicaName || self.configuration.name.isPromotedReplicaName)
            && channel.localAddress?.ipAddress == channel.remoteAddress?.ipAddress
        let hello = LinkHello(
            compressionOffered: self.configuration.compressionLevel == nil || isLocal ? 0 : 1,
            lane: lane,
            origin: self.configuration.name,
            originEpoch: self.configuration.epoch,
            target: name,
            targetEpoch: epoch,
            stream: stream,
            via: via,
            failoverRecord: self.admission?.failoverRecord(of: name, before: epoch),
            linkedCount: self.linkedCount(besides: name)
        )
        var buffer = channel.allocator.buffer(capacity: 128)
        LinkFrame.hello(hello).encode(into: &buffer)
        channel.writeAndFlush(buffer, promise: nil)
    }

    /// Checks that an acceptance comes from the right node, and selects only a version and compression that were
    /// offered.
    ///
    /// - Returns: the compressor for everything that follows on the connection; nil for no compression.
    func accept(_ response: LinkHelloResponse, of name: String, epoch: UInt64) throws(LinkError) -> LinkCompressor? {
        guard response.name == name, response.epoch == epoch else {
            throw LinkError(.malformed, "the response came from a different node")
        }
        guard (LinkProtocol.versionMin...LinkProtocol.versionMax).contains(response.version) else {
            throw LinkError(.malformed, "version \(response.version) was not offered")
        }
        guard response.compression == .zstd else { return nil }
        guard let level = self.configuration.compressionLevel else {
            throw LinkError(.malformed, "the compression method was not offered")
        }
        return try LinkCompressor(level: level)
    }
}

extension LinkCredentials {
    /// The handler that encrypts a connection, if there are credentials.
    static func protection(_ opening: Opening?) throws -> [any ChannelHandler] {
        guard let opening else { return [] }
        return [try NIOSSLClientHandler(context: opening.context, serverHostname: nil)]
    }

    /// The TLS context with which to open a connection; nil if links do not use TLS.
    func opening(_ choice: LinkKeyChoice) -> Opening? {
        // There may be fewer keys now than when the index was chosen. Use the first one then.
        self.openings.indices.contains(choice.index) ? self.openings[choice.index] : self.openings.first
    }
}
