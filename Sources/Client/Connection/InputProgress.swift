package import NIOCore

/// A pipeline event which says that at least another KiB has arrived on the socket.
///
/// TLS, WebSocket and zstd pass on only whole records, frames and blocks. On a slow link, one of those can take longer
/// than the keep alive, and without this event the server would seem unresponsive.
package struct InputProgress: Sendable {
    package static var bytes: Int { 1024 }

    /// Makes the channel fire this event, unless it does already.
    package static func report(on channel: any Channel) throws {
        let pipeline: ChannelPipeline.SynchronousOperations = channel.pipeline.syncOperations
        guard (try? pipeline.handler(type: InputProgressHandler.self)) == nil else { return }
        try pipeline.addHandler(InputProgressHandler(), position: .first)
    }
}

/// Fires `InputProgress`. It must be the first handler of its pipeline.
final class InputProgressHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer

    private var unreportedBytes: Int = 0

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.unreportedBytes += self.unwrapInboundIn(data).readableBytes
        if self.unreportedBytes >= InputProgress.bytes {
            self.unreportedBytes = 0
            context.fireUserInboundEventTriggered(InputProgress())
        }
        context.fireChannelRead(data)
    }
}

@available(*, unavailable)
extension InputProgressHandler: Sendable {}
