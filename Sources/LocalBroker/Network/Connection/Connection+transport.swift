import Logging
import NIOCore
import NIOSSL
import NIOTLS
import Protocol
import Support

/// The layers below MQTT: the client's address and certificate, and transport errors.
extension Connection {
    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        if case TLSUserEvent.handshakeCompleted? = event as? TLSUserEvent { self.onHandshake() }
        if case ChannelEvent.inputClosed? = event as? ChannelEvent { self.shard.lostConnections.onEndOfInput(self) }
    }

    /// Takes the client's name from its verified certificate, once TLS is established.
    private func onHandshake() {
        guard let bytes = self.certificate else { return }
        let usesSubject: Bool = self.listener.tls?.options.usesWholeSubject == true
        self.remote.onHandshake(PeerCertificate(der: bytes), usesWholeSubject: usesSubject)
        self.checkRevocation()
    }

    /// Ends the connection if the client's certificate is revoked, or cannot be parsed for that check.
    func checkRevocation() {
        guard self.isOpen, let tls = self.listener.tls, tls.revoked != nil, let bytes = self.certificate,
            PeerCertificate(der: bytes).map(tls.isRevoked) ?? true
        else { return }
        self.shard.beginTick()
        self.shard.statistics.tlsFailures += 1
        self.log(
            .warning,
            "disconnecting client: the certificate of '\((self.remote.certificateName ?? "").logged)' or of its CA is revoked"
        )
        self.disconnect(.notAuthorized)
    }

    /// Logs why the handshake is about to fail, which the TLS error does not say.
    func onChainRefused(_ reason: String) {
        self.shard.beginTick()
        self.log(.warning, "client refused: \(reason)")
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        guard let reason = self.clientError(error) else {
            // After a reset, a failed write or an unclean shutdown, the connection is unusable.
            context.close(promise: nil)
            return
        }
        guard self.isOpen else { return }
        self.shard.beginTick()
        self.shard.statistics[keyPath: reason.counter] += 1
        self.log(reason.level, "disconnecting client: \(reason.text)")
        self.ending = .broken
        self.close()
    }

    /// A client's error in a layer below MQTT.
    private struct TransportError {
        var text: String
        var counter: WritableKeyPath<ShardStatistics, UInt64>
        var level = Logger.Level.info
    }

    /// Nil for an error that is not the client's fault, such as a reset.
    private func clientError(_ error: any Error) -> TransportError? {
        switch error {
        case let error as WebSocketError:
            // The cause may be the broker's own limit, so this is logged as a warning.
            if case .violation(.messageTooBig, _) = error {
                return TransportError(text: "\(error)", counter: \.webSocketFailures, level: .warning)
            }
            return TransportError(text: "\(error)", counter: \.webSocketFailures)
        case let error as any CompressedStreamFailure:
            return TransportError(text: "\(error)", counter: \.protocolErrors)
        case let error as ProxyHeaderError:
            return TransportError(text: "\(error)", counter: \.proxyHeaderFailures)
        default:
            guard let reason = TLSFailure.reason(error) else { return nil }
            let foreign = ForeignProtocol(handshakeFailure: reason)
            let text = foreign?.advice(for: self.listener.configuration) ?? reason
            return TransportError(text: text, counter: \.tlsFailures)
        }
    }

    /// The socket's file descriptor if no handler such as TLS changes the outgoing bytes; otherwise -1.
    func socket(_ context: ChannelHandlerContext) -> CInt {
        self.listener.writesToSocket ? Self.descriptor(of: context) ?? -1 : -1
    }

    /// Whether the kernel has input that the event loop will read when it next polls its sockets.
    var hasUnreadInput: Bool {
        guard !self.isStalled, !self.inbound.isWaitingForMemory,
            let descriptor: CInt = self.context.flatMap(Self.descriptor(of:))
        else { return false }
        return self.compression?.stream?.hasInput == true || DirectSocket.isReadable(descriptor)
    }

    /// Nil for transports other than TCP.
    var linkState: SendPacer.LinkState? {
        guard let channel = self.context?.channel, let status = TCPStatus(of: channel) else { return nil }
        var state = SendPacer.LinkState(
            undelivered: status.undeliveredBytes,
            outOfOrder: status.outOfOrderBytes,
            minimumRoundTrip: status.minimumRoundTrip
        )
        if self.descriptor >= 0 { return state }
        // This fails only if the connection has ended.
        let inPipeline = (try? channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 0
        state.undelivered += inPipeline
        if let stream = self.compression?.stream {
            let content: Int = stream.contentBytes(ofLast: state.undelivered)
            state.outOfOrder = state.outOfOrder * content / max(1, state.undelivered)
            state.undelivered = content
        }
        return state
    }

    static func descriptor(of context: ChannelHandlerContext) -> CInt? {
        // NIO still owns the descriptor, which is used only until the channel closes. This throws if it has closed
        // already.
        try? context.pipeline.syncOperations.withUnsafeTransportIfAvailable(of: CInt.self) { $0 }
    }
}
