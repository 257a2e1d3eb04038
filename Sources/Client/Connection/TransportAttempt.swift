package import NIOCore
import NIOSSL
import NIOTLS

/// Receives the outcome of a `TransportAttempt`, on its event loop.
package protocol TransportDelegate: AnyObject {
    /// The TCP connection is open. A handler that is added now stays below TLS.
    func onSocketConnected(_ channel: any Channel) throws
    /// Handlers added to the pipeline can now exchange MQTT bytes. Throwing fails the attempt.
    func onTransportReady(_ channel: any Channel) throws
    /// The attempt failed before it was ready. Called at most once.
    func onTransportFailed(_ text: String, in layer: TransportAttempt.Layer)
    /// Called when the handshake deadline passes while the channel is ready and still open.
    func onHandshakeDeadline()
}

extension TransportDelegate {
    package func onSocketConnected(_ channel: any Channel) {}
}

/// Takes one socket through TCP, a proxy, TLS and the WebSocket upgrade. Owned by the event loop on which it is
/// started.
///
/// Each layer is added only when the one below it is ready, so nothing is sent to an unverified server. An error, a
/// closed socket, the deadline or `cancel()` ends the attempt at any stage.
package final class TransportAttempt: ChannelInboundHandler {
    package typealias InboundIn = NIOAny

    package enum Layer: Sendable {
        case socket
        case proxy
        case proxyAuthentication
        case tls
        case webSocket
    }

    private enum Stage {
        case opening(Layer)
        /// The delegate's handlers report the end of the connection.
        case ready
        case failed
    }

    /// The address that accepted the TCP connection, if any.
    package private(set) var address: SocketAddress?

    private let transport: ClientTransport
    private let server: ServerAddress
    /// Retained until the attempt fails or the channel closes.
    private var delegate: (any TransportDelegate)?
    private var stage: Stage = .opening(.socket)
    private var channel: (any Channel)?

    package init(_ transport: ClientTransport, to server: ServerAddress) {
        self.transport = transport
        self.server = server
    }

    package func start(_ addresses: ResolvedAddresses, on eventLoop: any EventLoop, delegate: any TransportDelegate) {
        guard case .opening(.socket) = self.stage else { return }
        self.delegate = delegate
        let firstHop: ServerAddress = self.transport.proxy?.address ?? self.server
        self.transport.openSocket(to: firstHop, addresses, on: eventLoop).assumeIsolated().whenComplete { result in
            do {
                try self.onConnected(try result.get())
            } catch {
                self.fail(error)
            }
        }
    }

    /// Abandons an attempt that is not ready yet, without telling the delegate.
    package func cancel() {
        guard case .opening = self.stage else { return }
        self.stage = .failed
        self.delegate = nil
        self.channel?.close(promise: nil)
    }

    package func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        guard case .opening(.tls) = self.stage, case .handshakeCompleted? = event as? TLSUserEvent else {
            return context.fireUserInboundEventTriggered(event)
        }
        do {
            let peer: SocketAddress? = self.transport.proxy == nil ? self.address : nil
            try self.nameCheck.verify(try context.pipeline.syncOperations.nioSSL_peerCertificate(), from: peer)
            try self.onStreamReady(context.channel)
        } catch {
            self.fail(error)
        }
    }

    package func errorCaught(context: ChannelHandlerContext, error: any Error) {
        if case .ready = self.stage { return context.fireErrorCaught(error) }
        self.fail(error)
    }

    private var nameCheck: ServerNameCheck { ServerNameCheck(self.server, self.transport.tls) }

    private func onConnected(_ channel: any Channel) throws {
        guard case .opening(.socket) = self.stage else { return channel.close(promise: nil) }
        self.channel = channel
        self.address = channel.remoteAddress
        let timeout: TimeAmount = self.transport.timeout
        let timer: Scheduled<Void> = channel.eventLoop.assumeIsolated().scheduleTask(in: timeout) { self.onDeadline() }
        channel.closeFuture.assumeIsolated().whenComplete { _ in
            timer.cancel()
            self.onClosed()
        }
        try self.delegate?.onSocketConnected(channel)
        try channel.pipeline.syncOperations.addHandler(self)
        guard let proxy: HTTPProxy = self.transport.proxy else { return try self.onServerReached(channel) }
        self.stage = .opening(.proxy)
        let tunnel: ProxyTunnel = ProxyTunnel(through: proxy, to: self.server) { refusal in
            guard case .opening(.proxy) = self.stage else { return }
            if [401, 407].contains(refusal?.status) { self.stage = .opening(.proxyAuthentication) }
            if let refusal { return self.fail(refusal) }
            do {
                try self.onServerReached(channel)
            } catch {
                self.fail(error)
            }
        }
        try channel.pipeline.syncOperations.addHandler(tunnel)
    }

    private func onServerReached(_ channel: any Channel) throws {
        guard self.server.isEncrypted else { return try self.onStreamReady(channel) }
        guard let tlsContext = self.transport.tlsContext else { return self.end("the TLS settings were not loaded") }
        self.stage = .opening(.tls)
        try channel.pipeline.syncOperations.addHandler(
            try NIOSSLClientHandler(context: tlsContext, serverHostname: self.nameCheck.indicatedName),
            position: .before(self)
        )
    }

    private func onStreamReady(_ channel: any Channel) throws {
        switch self.server.transport {
        case .tcp, .tls, .unixSocket:
            try self.finish(channel)
        case .webSocket, .secureWebSocket:
            self.stage = .opening(.webSocket)
            let upgrade: WebSocketUpgrade = WebSocketUpgrade(
                self.server,
                onSuccess: { try self.finish(channel) },
                onFailure: { self.fail($0) }
            )
            try upgrade.start(on: channel)
        }
    }

    private func finish(_ channel: any Channel) throws {
        guard case .opening = self.stage else { return }
        if self.server.isEncrypted || self.server.transport == .webSocket { try InputProgress.report(on: channel) }
        try self.delegate?.onTransportReady(channel)
        if case .opening = self.stage { self.stage = .ready }
    }

    private func onDeadline() {
        switch self.stage {
        case .opening(.proxy), .opening(.proxyAuthentication): self.end("timed out waiting for the proxy")
        case .opening(.tls): self.end("timed out waiting for the TLS handshake")
        case .opening(.webSocket): self.end("timed out waiting for the WebSocket upgrade")
        case .ready: self.delegate?.onHandshakeDeadline()
        case .opening(.socket), .failed: break
        }
    }

    private func onClosed() {
        var text: String = "the server closed the connection"
        if case .opening(.webSocket) = self.stage { text += " during the WebSocket upgrade; check the port" }
        if case .opening(.proxy) = self.stage { text = "the proxy closed the connection" }
        self.end(text)
        self.delegate = nil
    }

    private func fail(_ error: any Error) {
        let text: String = ConnectionFailure.text(error)
        self.end(self.channel == nil ? "cannot connect: \(text)" : text)
    }

    private func end(_ text: String) {
        guard case .opening(let layer) = self.stage else { return }
        let delegate: (any TransportDelegate)? = self.delegate
        self.cancel()
        delegate?.onTransportFailed(text, in: layer)
    }
}

@available(*, unavailable)
extension TransportAttempt: Sendable {}
