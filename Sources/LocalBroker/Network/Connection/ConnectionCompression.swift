import NIOCore
import Protocol

/// One connection's share of the memory for compression, and its stream. Owned by the shard's event loop.
final class ConnectionCompression {
    private let offers: CompressionOffers
    private let method: CompressionOffers.Method
    /// Nil before `begin`.
    private(set) var stream: (any CompressedStream)?

    /// Declines the offer if memory is short, or if the other compressed connections have used up their part of it.
    init?(on shard: Shard) {
        let offers: CompressionOffers = shard.shared.compressionOffers
        guard shard.limits.memoryLevel == 0, !shard.limits.refusesClients,
            let method = offers.enter(countMax: shard.shared.memoryBudget.compressedConnectionCount)
        else { return nil }
        (self.offers, self.method) = (offers, method)
    }

    deinit { self.offers.leave() }

    /// The property with which CONNACK accepts the offer.
    var property: UserProperty { self.method.property }

    /// Compresses everything after the bytes that the connection has buffered, which must end with CONNACK.
    func begin(on connection: Connection) throws {
        guard let context: ChannelHandlerContext = connection.context,
            let stream = self.method.makeStream(connection.backlog, connection.inbound.isReading)
        else { throw ChannelError.ioOnClosedChannel }
        let pipeline: ChannelPipeline.SynchronousOperations = context.pipeline.syncOperations
        if connection.listener.isBare {
            try pipeline.addHandler(ReadBufferHandler(connection, isEncrypted: false), position: .first)
        }
        try pipeline.addHandler(stream, position: .before(connection))
        // `LostConnections` can close a socket later only if the connection writes to it directly.
        try context.channel.syncOptions?.setOption(.allowRemoteHalfClosure, value: false)
        self.stream = stream
        connection.usePipeline()
    }
}

@available(*, unavailable)
extension ConnectionCompression: Sendable {}
