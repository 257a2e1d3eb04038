import DunlinBridgeCore
import DunlinClient
import NIOCore
import NIOPosix
import Protocol
import Support

/// One attempt to connect to a remote broker, from loading the files to CONNACK. Owned by the bridge's event loop.
final class RemoteHandshake: TransportDelegate {
    enum Outcome {
        /// The endpoint is paused, and keeps the bytes that followed CONNACK.
        case accepted(BridgeEndpoint, ConnAck)
        /// The successful end of a probe.
        case reachable
        case failed(AttemptFailure)
    }

    /// How long a probe's connection must stay open. A proxy without an upstream, or a TLS 1.3 server that rejects the
    /// certificate, closes just after accepting.
    private static let probeDuration: TimeAmount = .seconds(1)

    /// A CONNECT was sent to at least one of the host's addresses, and got no response.
    private(set) var isConnAckMissing: Bool = false

    private let server: ServerAddress
    private let counters: BridgeCounters
    private let eventLoop: any EventLoop
    private var connect: Connect?
    /// The callback for the outcome; nil once the attempt has finished or was cancelled.
    private var completion: ((Outcome) -> Void)?
    private var preparation: BackgroundWork<(BridgeCredentials, ResolvedAddresses)>?
    private var target: (transport: ClientTransport, addresses: ResolvedAddresses)?
    private var attempt: TransportAttempt?
    private var endpoint: BridgeEndpoint?
    /// The failure at the first address that was tried. It is the one reported, because it best explains the problem.
    private var firstFailure: AttemptFailure?

    /// - Parameter connect: nil for a probe, which must not take the remote session over.
    init(to server: ServerAddress, connect: Connect?, counters: BridgeCounters, on eventLoop: any EventLoop) {
        self.counters = counters
        self.server = server
        self.connect = connect
        self.eventLoop = eventLoop
    }

    func start(_ configuration: BridgeConfiguration, completion: @escaping (Outcome) -> Void) {
        self.completion = completion
        let server: ServerAddress = self.server
        let preparation: BackgroundWork<(BridgeCredentials, ResolvedAddresses)> = BackgroundWork(on: self.eventLoop) {
            let credentials: BridgeCredentials = try await NIOThreadPool.singleton.runIfActive {
                try BridgeCredentials(configuration, for: [server])
            }
            let permanentLoop: any EventLoop = MultiThreadedEventLoopGroup.singleton.any()
            let firstHop: ServerAddress = credentials.transport.proxy?.address ?? server
            return (credentials, try await ResolvedAddresses.resolve(firstHop, on: permanentLoop))
        }
        self.preparation = preparation
        preparation.result.assumeIsolated().whenComplete { result in
            switch result {
            case .success(let (credentials, addresses)):
                self.connect?.password = credentials.password
                self.target = (credentials.transport, addresses.moved(to: self.eventLoop))
                self.open()
            case .failure(let error as BridgeConfigurationError):
                self.finish(.failed(.file(error)))
            case .failure(let error):
                self.finish(.failed(.transport(ConnectionFailure.text(error), .socket)))
            }
        }
    }

    /// Ends the attempt without calling the completion.
    func cancel() {
        self.completion = nil
        let preparation: BackgroundWork<(BridgeCredentials, ResolvedAddresses)>? = self.preparation.take()
        preparation?.cancel()
        self.closeSocket()
    }

    func onSocketConnected(_ channel: any Channel) throws {
        try channel.pipeline.syncOperations.addHandler(WireMeter(self.counters))
    }

    func onTransportReady(_ channel: any Channel) throws {
        let endpoint: BridgeEndpoint = BridgeEndpoint()
        try channel.pipeline.syncOperations.addHandler(endpoint)
        self.endpoint = endpoint
        endpoint.socket?.limitUnsentBytes()
        endpoint.onEvent = { self.onEvent($0) }
        if let connect { return try endpoint.send(.connect(connect), version: connect.version) }
        self.eventLoop.assumeIsolated().scheduleTask(in: Self.probeDuration) {
            if self.endpoint === endpoint { self.finish(.reachable) }
        }
    }

    func onTransportFailed(_ text: String, in layer: TransportAttempt.Layer) {
        self.tryNextAddress(after: .transport(text, layer))
    }

    func onHandshakeDeadline() {
        if self.endpoint != nil { self.tryNextAddress(after: .timedOut) }
    }

    private func open() {
        guard self.completion != nil, let target else { return }
        let attempt: TransportAttempt = TransportAttempt(target.transport, to: self.server)
        self.attempt = attempt
        attempt.start(target.addresses, on: self.eventLoop, delegate: self)
    }

    private func onEvent(_ event: BridgeEndpoint.Event) {
        guard let endpoint else { return }
        switch event {
        case .read:
            self.readConnAck(from: endpoint)
        case .closed:
            // With TLS 1.3, the server rejects a client certificate after the client has finished its handshake.
            let alert: String? = endpoint.error.flatMap { TLSFailure.reason($0) }
            self.tryNextAddress(after: alert.map { .transport($0, .tls) } ?? .closed)
        case .readComplete, .inputProgress, .writabilityChanged:
            break
        }
    }

    private func readConnAck(from endpoint: BridgeEndpoint) {
        guard let first: UInt8 = endpoint.nextByte else { return }
        // The reply of another protocol could look like the beginning of a long packet.
        guard let connect, first == PacketType.connAck.firstByte else { return self.finish(.failed(.invalidResponse)) }
        do throws(ProtocolError) {
            guard case .connAck(let connAck)? = try endpoint.takePacket(version: connect.version) else { return }
            guard !connAck.reason.isError else { return self.finish(.failed(.refused(connAck))) }
            self.endpoint = nil
            self.attempt = nil
            endpoint.onEvent = nil
            endpoint.setReading(false)
            self.finish(.accepted(endpoint, connAck))
        } catch {
            self.finish(.failed(.invalidResponse))
        }
    }

    private func tryNextAddress(after failure: AttemptFailure) {
        let reported: AttemptFailure = self.firstFailure ?? failure
        self.firstFailure = reported
        if failure.mayHaveConnected { self.isConnAckMissing = true }
        guard let address: SocketAddress = self.attempt?.address, self.target?.addresses.remove(address) == true else {
            return self.finish(.failed(reported))
        }
        self.closeSocket()
        self.open()
    }

    private func closeSocket() {
        let (attempt, endpoint) = (self.attempt.take(), self.endpoint.take())
        endpoint?.close()
        attempt?.cancel()
    }

    private func finish(_ outcome: Outcome) {
        let completion: ((Outcome) -> Void)? = self.completion
        self.cancel()
        completion?(outcome)
    }
}

@available(*, unavailable)
extension RemoteHandshake: Sendable {}
