package import NIOCore

/// A connection to the control socket. It reads one request line, writes the response and closes. Owned by the socket's
/// event loop.
package final class ControlConnection: ChannelInboundHandler {
    package typealias InboundIn = ByteBuffer
    package typealias OutboundOut = ByteBuffer

    private enum State {
        case reading([UInt8])
        /// Further input is ignored.
        case responding
        case closed
    }

    private let times: ControlAdmission.Times
    private let handler: @Sendable ([UInt8]) async -> [UInt8]
    private let onEnd: () -> Void
    private var state = State.reading([])
    private var timers: [Scheduled<Void>] = []
    private var isResponding = false

    /// - Parameter onEnd: called once the connection is closed and its request has finished.
    package init(
        times: ControlAdmission.Times = .init(),
        handler: @escaping @Sendable ([UInt8]) async -> [UInt8],
        onEnd: @escaping () -> Void
    ) {
        self.times = times
        self.handler = handler
        self.onEnd = onEnd
    }

    package func channelActive(context: ChannelHandlerContext) {
        let channel = context.channel
        let loop = context.eventLoop.assumeIsolated()
        let request = loop.scheduleTask(in: self.times.request) {
            if case .reading = self.state { channel.close(promise: nil) }
        }
        self.timers = [request, loop.scheduleTask(in: self.times.all) { channel.close(promise: nil) }]
    }

    package func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard case .reading(var line) = self.state else { return }
        let bytes = self.unwrapInboundIn(data).readableBytesView
        let end = bytes.firstIndex(of: ControlMessage.lineEnd)
        line += bytes[..<(end ?? bytes.endIndex)]
        guard line.count <= ControlMessage.requestBytesMax else {
            context.close(promise: nil)
            return
        }
        guard end != nil else {
            self.state = .reading(line)
            return
        }
        self.state = .responding
        self.respond(line, context)
    }

    private func respond(_ line: [UInt8], _ context: ChannelHandlerContext) {
        self.isResponding = true
        let promise = context.eventLoop.makePromise(of: [UInt8].self)
        let handler = self.handler
        promise.completeWithTask { await handler(line) }
        let channel = context.channel
        promise.futureResult.assumeIsolated().whenComplete { result in
            self.isResponding = false
            if case .closed = self.state { return self.onEnd() }
            // This never fails, because errors are encoded in the response.
            let bytes = (try? result.get()) ?? []
            channel.writeAndFlush(ByteBuffer(bytes: bytes)).whenComplete { _ in channel.close(promise: nil) }
        }
    }

    package func channelInactive(context: ChannelHandlerContext) {
        for timer in self.timers { timer.cancel() }
        self.state = .closed
        if !self.isResponding { self.onEnd() }
    }

    package func errorCaught(context: ChannelHandlerContext, error: any Error) {
        context.close(promise: nil)
    }
}

@available(*, unavailable)
extension ControlConnection: Sendable {}
