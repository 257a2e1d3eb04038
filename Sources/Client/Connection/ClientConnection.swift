import Logging
import NIOCore
import Protocol
import Support

/// One connection to a server, from CONNECT to its end. Owned by the client's event loop.
final class ClientConnection: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private enum State {
        case opening
        /// CONNECT has been sent.
        case waiting
        /// The server has accepted the client, which is now verifying the server's authentication data.
        case checking(ConnAck)
        case accepted(since: NIODeadline)
        /// DISCONNECT has been sent. Nothing more is written, and input is discarded.
        case leaving(servedSeconds: Double)
        case closed
    }

    /// How long the server may take to close the connection after DISCONNECT.
    private static let linger = TimeAmount.seconds(1)

    private let shell: ClientShell
    private let server: ServerAddress
    private let connect: Connect
    /// Nil without enhanced authentication.
    private let login: (any EnhancedLogin)?
    private let configuration: MQTTClientConfiguration
    private let ended: EventLoopPromise<DisconnectCause>
    private var state = State.opening
    private var context: ChannelHandlerContext?
    /// Received bytes that do not form a complete packet yet.
    private var buffer = ByteBuffer()
    private var keepAlive = TimeAmount.seconds(0)
    private var lastSent = NIODeadline.now()
    private var lastReceived: NIODeadline = .now()
    /// Nil unless a response to PINGREQ is awaited.
    private var pingTimeout: PingTimeout?
    private var isReading = true
    /// Why the connection ends, if that is known before it is closed.
    private var ending: DisconnectCause?

    init(
        _ shell: ClientShell,
        _ server: ServerAddress,
        _ connect: Connect,
        _ login: (any EnhancedLogin)?,
        _ configuration: MQTTClientConfiguration,
        ended: EventLoopPromise<DisconnectCause>
    ) {
        self.shell = shell
        self.server = server
        self.connect = connect
        self.login = login
        self.configuration = configuration
        self.ended = ended
    }

    // MARK: The channel

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        if context.channel.isActive { self.start(context) }
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        self.onClosed()
        self.context = nil
    }

    func channelActive(context: ChannelHandlerContext) {
        self.start(context)
    }

    func channelInactive(context: ChannelHandlerContext) {
        self.onClosed()
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        self.close(DisconnectCause(ConnectionFailure.text(error)))
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        if context.channel.isWritable { self.shell.work() }
    }

    var isWritable: Bool { self.context?.channel.isWritable ?? false }

    func write(_ bytes: ByteBuffer) {
        self.lastSent = .now()
        self.shell.statistics.update { $0.bytesSent += UInt64(bytes.readableBytes) }
        self.context?.writeAndFlush(self.wrapOutboundOut(bytes), promise: nil)
    }

    /// - Parameter isReading: false while readers cannot keep up. The PINGRESP timeout is then suspended too, because
    ///   no response would be read.
    func setReading(_ isReading: Bool) {
        guard isReading != self.isReading, let context else { return }
        self.isReading = isReading
        self.onServerActivity()
        context.channel.setOption(.autoRead, value: isReading).assumeIsolated().whenFailure { _ in }
    }

    private func start(_ context: ChannelHandlerContext) {
        guard case .opening = self.state else { return }
        // The client may have been stopped meanwhile.
        guard self.ending == nil else { return context.close(promise: nil) }
        self.state = .waiting
        var bytes = ByteBuffer()
        do throws(ProtocolError) {
            try Packet.connect(self.connect).encode(into: &bytes, version: self.connect.version)
            self.write(bytes)
        } catch {
            self.close(
                DisconnectCause(
                    "cannot build a CONNECT packet from the client configuration: \(error)",
                    reason: .clientIdentifierNotValid
                )
            )
        }
    }

    private func close(_ ending: DisconnectCause) {
        if self.ending == nil { self.ending = ending }
        self.context?.close(promise: nil)
    }

    private func onClosed() {
        if case .closed = self.state { return }
        var ending = self.ending ?? DisconnectCause("the server closed the connection")
        switch self.state {
        case .accepted(let since):
            ending.servedSeconds = Double((NIODeadline.now() - since).nanoseconds) / 1e9
            ending.members = self.shell.members(of: self.server)
            self.shell.onDisconnected()
        case .leaving(let seconds): ending.servedSeconds = seconds
        case .waiting where self.ending == nil && self.connect.version == .v5:
            // Some old servers reject an unknown protocol version by closing without a CONNACK.
            ending.isVersionUnknown = true
        case .opening, .waiting, .checking, .closed: break
        }
        self.state = .closed
        self.ended.succeed(ending)
    }

    // MARK: Reading

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        var bytes = self.unwrapInboundIn(data)
        self.shell.statistics.update { $0.bytesReceived += UInt64(bytes.readableBytes) }
        self.onServerActivity()
        if case .leaving = self.state { return }
        // Closing TLS takes time, and a late CONNACK must not revive an attempt that has ended.
        if case .waiting = self.state, self.ending != nil { return }
        if self.buffer.readableBytes == 0 {
            self.buffer = bytes
        } else {
            self.buffer.writeBuffer(&bytes)
        }
        self.readBuffer()
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        if event is InputProgress { self.onServerActivity() }
    }

    private func onServerActivity() {
        self.lastReceived = .now()
        self.pingTimeout = nil
    }

    private func readBuffer() {
        do throws(ProtocolError) {
            if case .waiting = self.state { try self.readConnAck() }
            if case .accepted = self.state, self.buffer.readableBytes > 0 {
                let (count, others) = try self.shell.read(self.buffer)
                self.buffer.moveReaderIndex(forwardBy: count)
                for packet in others { self.onPacket(packet) }
            }
        } catch {
            self.onProtocolError(error)
        }
        if self.buffer.readableBytes == 0 {
            self.buffer = ByteBuffer()
        } else {
            self.buffer.discardReadBytes()
        }
    }

    /// Handles a protocol violation by the server.
    private func onProtocolError(_ error: ProtocolError) {
        if self.connect.version == .v5, case .accepted = self.state {
            var bytes = ByteBuffer()
            let reason: ReasonCode =
                error.reason.isAllowed(in: .disconnect, from: .client) ? error.reason : .protocolError
            ShortPackets.writeDisconnect(reason, version: .v5, into: &bytes)
            self.write(bytes)
        }
        self.close(DisconnectCause("the server violated the MQTT protocol: \(error)"))
    }

    private func readConnAck() throws(ProtocolError) {
        let buffer = self.buffer
        let span = buffer.readableBytesSpan
        guard let frame = try FrameScanner.next(in: span, from: 0, maximumPacketSize: 128 * 1024) else { return }
        var version = self.connect.version
        // A server that supports only MQTT 3 responds with an MQTT 3 CONNACK, whose body is two bytes long.
        if version == .v5, frame.type == .connAck, frame.end - frame.bodyStart == 2 { version = .v311 }
        let packet = try PacketDecoder.decode(frame, in: span, version: version, from: .server)
        self.buffer.moveReaderIndex(forwardBy: frame.end)
        if case .auth(let step) = packet, let login { return self.onAuth(step, login) }
        guard case .connAck(let connAck) = packet else {
            throw ProtocolError(
                reason: .protocolError,
                requirement: "MQTT-3.2.0-1",
                offset: 0,
                message: "the first packet is not a CONNACK"
            )
        }
        if connAck.reason.isError || version != self.connect.version {
            let text = connAck.properties.reasonString.map { ": \($0)" } ?? ""
            var ending = DisconnectCause(
                "the server refused the connection with reason code \(connAck.reason) (\(connAck.reason.meaning))\(text)",
                reason: connAck.reason
            )
            ending.reference = connAck.properties.serverReference
            ending.isVersionUnknown =
                self.connect.version == .v5
                && (version != .v5 || connAck.reason == .unsupportedProtocolVersion)
                && (connAck.reason == .unsupportedProtocolVersion || connAck.reason == .success)
            self.close(ending)
            return
        }
        guard let login else { return self.onAccepted(connAck) }
        self.state = .checking(connAck)
        self.run(
            { try await login.finish(connAck.properties.authenticationData) },
            then: {
                guard case .checking(let connAck) = self.state else { return }
                self.onAccepted(connAck)
                self.readBuffer()
            }
        )
    }

    /// Runs an asynchronous authentication step, and closes the connection if it fails.
    private func run<Result: Sendable>(
        _ body: @escaping @Sendable () async throws -> Result,
        then: @escaping (Result) -> Void
    ) {
        guard let context else { return }
        context.eventLoop.makeFutureWithTask(body).assumeIsolated().whenComplete { result in
            switch result {
            case .success(let value): then(value)
            case .failure(let error):
                self.close(
                    DisconnectCause(
                        "authentication failed: \(plainDescription(of: error))",
                        reason: .badUserNameOrPassword
                    )
                )
            }
        }
    }

    /// Responds to the server's AUTH challenge.
    private func onAuth(_ step: Auth, _ login: any EnhancedLogin) {
        let data = step.properties.authenticationData
        self.run({ try await login.answer(to: data) }, then: { self.respond(login.method, $0) })
    }

    private func respond(_ method: String, _ data: [UInt8]?) {
        guard case .waiting = self.state else { return }
        var auth = Auth(reason: .continueAuthentication)
        auth.properties.authenticationMethod = method
        auth.properties.authenticationData = data
        var bytes = ByteBuffer()
        do throws(ProtocolError) {
            try Packet.auth(auth).encode(into: &bytes, version: .v5)
            self.write(bytes)
        } catch {
            self.close(DisconnectCause("authentication failed: \(error)", reason: .badAuthenticationMethod))
        }
    }

    private func onAccepted(_ connAck: ConnAck) {
        self.state = .accepted(since: .now())
        let negotiated = NegotiatedSettings(
            connAck,
            version: self.connect.version,
            keepAlive: self.connect.keepAlive,
            maximumInflight: self.configuration.maximumInflight
        )
        self.keepAlive = .seconds(Int64(negotiated.keepAlive))
        self.shell.onConnected(self, negotiated, hasSession: connAck.sessionPresent)
    }

    /// Handles the packets that the session does not process.
    private func onPacket(_ packet: Packet) {
        guard case .disconnect(let disconnect) = packet else { return }
        let text = disconnect.properties.reasonString.map { ": \($0)" } ?? ""
        var ending = DisconnectCause(
            "the server disconnected the client with reason code \(disconnect.reason)\(text)",
            reason: disconnect.reason
        )
        ending.reference = disconnect.properties.serverReference
        self.close(ending)
    }

    // MARK: Time

    /// Closes the connection unless the server has accepted the client by now.
    func onConnectDeadline() {
        switch self.state {
        case .opening, .waiting, .checking: self.close(DisconnectCause("timed out waiting for CONNACK"))
        case .accepted, .leaving, .closed: break
        }
    }

    /// Sends PINGREQ when either direction has been idle, because successful writes do not show that the server is
    /// alive. Called about once a second.
    func onTick(_ now: NIODeadline) {
        guard case .accepted = self.state, let channel = self.context?.channel else { return }
        if self.pingTimeout != nil {
            let acknowledged = TCPStatus(of: channel)?.acknowledgedBytes ?? 0
            if self.pingTimeout?.hasExpired(acknowledgedBytes: acknowledged, now: now) == true {
                self.close(DisconnectCause("timed out waiting for PINGRESP"))
            }
            return
        }
        guard self.keepAlive > .zero else { return }
        let interval: TimeAmount = self.keepAlive - .seconds(1)
        let isClientIdle: Bool = now - self.lastSent >= interval
        let isServerIdle: Bool = self.isReading && now - self.lastReceived >= interval
        guard isClientIdle || isServerIdle else { return }
        if self.isReading {
            let timeout: TimeAmount = self.configuration.responseTimeout.settingTime
            let status = TCPStatus(of: channel)
            let buffered = (try? channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 0
            self.pingTimeout = PingTimeout(
                // If the client has been sending, allow at least the keep alive interval. Under backpressure or behind
                // a proxy, messages that TCP has delivered can still be queued ahead of PINGREQ.
                isClientIdle ? timeout : max(timeout, self.keepAlive),
                acknowledgedBytes: status?.acknowledgedBytes ?? 0,
                undeliveredBytes: (status?.undeliveredBytes ?? 0) + buffered,
                now: now
            )
        }
        var bytes: ByteBuffer = ByteBuffer()
        ShortPackets.writePingReq(into: &bytes)
        self.write(bytes)
    }

    /// Sends DISCONNECT, and waits for the server to close the connection. If the client closed first, a server that is
    /// still writing would get an error and drop its unread input: the last messages, and the DISCONNECT that
    /// suppresses the will.
    ///
    /// - Parameter publishesWill: whether the server should publish the will anyway. (MQTT 5)
    func sendDisconnect(publishesWill: Bool = false) {
        guard let context, case .accepted(let since) = self.state else { return self.close(.wanted) }
        var bytes = ByteBuffer()
        ShortPackets.writeDisconnect(
            publishesWill ? .disconnectWithWillMessage : .success,
            version: self.connect.version,
            into: &bytes
        )
        if self.ending == nil { self.ending = .wanted }
        self.state = .leaving(servedSeconds: Double((NIODeadline.now() - since).nanoseconds) / 1e9)
        self.shell.onDisconnected()
        self.setReading(true)
        // Close after a timeout, because the write never completes if the server has stopped reading. The timeout is
        // long, so that a slow link can send the earlier messages first.
        let timeout: TimeAmount = self.configuration.responseTimeout.settingTime
        self.closeLater(in: max(timeout, self.keepAlive + self.keepAlive))
        context.writeAndFlush(self.wrapOutboundOut(bytes)).assumeIsolated().whenComplete { _ in
            self.closeLater(in: Self.linger)
        }
    }

    private func closeLater(in delay: TimeAmount) {
        guard let context, case .leaving = self.state else { return }
        let timer = context.eventLoop.assumeIsolated().scheduleTask(in: delay) { self.close(.wanted) }
        self.ended.futureResult.whenComplete { _ in timer.cancel() }
    }
}

@available(*, unavailable)
extension ClientConnection: Sendable {}
