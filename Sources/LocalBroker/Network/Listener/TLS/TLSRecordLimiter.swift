import NIOCore

/// Keeps TLS records small enough for devices with little memory, which must buffer a whole record to decrypt it.
///
/// BoringSSL ignores a client's `max_fragment_length`, but starts a new record for each write. All records of a flush
/// still reach the socket in one system call.
final class TLSRecordLimiter: ChannelOutboundHandler {
    typealias OutboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private let recordSize: Int

    /// - Returns: nil if TLS allows no larger records anyway.
    init?(recordSize: Int) {
        let sizes = BrokerConfiguration.Listener.TLSOptions.recordSizes
        guard recordSize < sizes.upperBound else { return nil }
        self.recordSize = max(recordSize, sizes.lowerBound)
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        var rest = self.unwrapOutboundIn(data)
        while rest.readableBytes > self.recordSize {
            // Moving the indices of a copy takes less CPU time than a slice.
            var record = rest
            rest.moveReaderIndex(forwardBy: self.recordSize)
            record.moveWriterIndex(to: rest.readerIndex)
            context.write(self.wrapOutboundOut(record), promise: nil)
        }
        context.write(self.wrapOutboundOut(rest), promise: promise)
    }
}

@available(*, unavailable)
extension TLSRecordLimiter: Sendable {}
