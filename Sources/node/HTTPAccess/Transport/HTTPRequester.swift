import AsyncHTTPClient
import DunlinClient
import DunlinFiles
import NIOCore
import NIOHTTP1
import NIOPosix
import NIOSSL
import Support

/// Sends requests to one URL over a bounded pool of HTTP/1.1 connections, which are closed when it is released.
package final class HTTPRequester: HTTPRequesting {
    /// The size of the pool. Further requests wait for a connection, within their timeout.
    static let connectionsMax: Int = 128

    private let url: HTTPURL
    private let resolver: PlainHostResolver
    private let client: HTTPClient
    /// The client for retries. It never reuses a connection, because if one pooled connection has been closed, the
    /// others may be closed too.
    private let retryClient: HTTPClient

    /// - Parameter trustFile: a PEM file of certificate authorities, which is read now; nil for the system's.
    package convenience init(url: HTTPURL, trustFile: String?, policy: PlainHTTPPolicy) throws(HTTPAccessError) {
        let resolver: PlainHostResolver = PlainHostResolver(policy: policy) { PlainHostResolver.systemLookup(url) }
        try self.init(url: url, trustFile: trustFile, resolver: resolver)
    }

    init(url: HTTPURL, trustFile: String?, resolver: PlainHostResolver) throws(HTTPAccessError) {
        var configuration: HTTPClient.Configuration = HTTPClient.Configuration()
        configuration.tlsConfiguration = try Self.tls(trustFile: trustFile)
        configuration.redirectConfiguration = .disallow
        // An HTTP/2 connection to a host that has vanished would be reused after every timeout.
        configuration.httpVersion = .http1Only
        configuration.connectionPool.concurrentHTTP1ConnectionsPerHostSoftLimit = Self.connectionsMax
        configuration.connectionPool.idleTimeout = .seconds(30)
        // Connections are not retried, because the backoff would delay both refusing clients and recovering after an
        // outage.
        configuration.connectionPool.retryConnectionEstablishment = false
        if url.isEncrypted {
            // Despite its name, this hook runs in every build, between the handshake and the first request.
            configuration.http1_1ConnectionDebugInitializer = { channel in
                channel.eventLoop.makeCompletedFuture { try Self.verifyName(of: channel, url, trustFile: trustFile) }
            }
        }
        self.url = url
        self.resolver = resolver
        self.client = HTTPClient(eventLoopGroup: MultiThreadedEventLoopGroup.singleton, configuration: configuration)
        configuration.maximumUsesPerConnection = 1
        self.retryClient = HTTPClient(eventLoopGroup: self.client.eventLoopGroup, configuration: configuration)
    }

    deinit {
        for client in [self.client, self.retryClient] {
            // A client must outlive its shutdown.
            client.shutdown().whenComplete { _ in withExtendedLifetime(client) {} }
        }
    }

    /// Verifies the server's name. NIOSSL's own check also accepts a certificate for the address to which the name
    /// resolves, which would mean trusting DNS.
    private static func verifyName(of channel: any Channel, _ url: HTTPURL, trustFile: String?) throws {
        var settings: ClientTLS = ClientTLS()
        settings.trustFile = trustFile
        let check: ServerNameCheck = ServerNameCheck(ServerAddress(.tls, host: url.host), settings)
        do {
            try check.verify(try channel.pipeline.syncOperations.nioSSL_peerCertificate(), from: nil)
        } catch {
            // The pool does not close a rejected connection, and must learn of the failure before the close.
            channel.eventLoop.execute { channel.close(promise: nil) }
            throw NIOSSLExtraError.failedToValidateHostname
        }
    }

    private static func tls(trustFile: String?) throws(HTTPAccessError) -> TLSConfiguration {
        var tls: TLSConfiguration = .makeClientConfiguration()
        tls.minimumTLSVersion = .tlsv12
        tls.shutdownTimeout = .seconds(1)
        guard let trustFile else { return tls }
        do {
            let bytes: [UInt8] = try FileContents.read(trustFile)
            guard !bytes.isEmpty else { throw AccessFileError("the file is empty") }
            tls.trustRoots = .certificates(try NIOSSLCertificate.fromPEMBytes(bytes))
        } catch {
            throw HTTPAccessError("cannot use --auth-tls-ca \(trustFile): \(plainDescription(of: error))")
        }
        return tls
    }

    package func send(_ request: HTTPRequest) async throws(HTTPAccessError) -> HTTPResponse {
        let deadline: ContinuousClock.Instant = .now + request.timeout
        do {
            // The client's own deadline does not cover the response body.
            return try await withThrowingTaskGroup(of: HTTPResponse?.self) { group -> HTTPResponse in
                defer { group.cancelAll() }
                group.addTask { try await self.route(request, deadline: deadline) }
                group.addTask {
                    try await Self.sleep(for: request.timeout)
                    return nil
                }
                guard let response: HTTPResponse = try await group.next() ?? nil else {
                    throw HTTPAccessError("the request timed out")
                }
                return response
            }
        } catch {
            throw HTTPAccessError(Self.reason(error, bytesMax: request.responseBytesMax))
        }
    }

    /// Sleeps on an event loop timer. A cancelled `Task.sleep` keeps its memory until its deadline, which adds up at
    /// thousands of requests a second.
    private static func sleep(for duration: Duration) async throws {
        let loop: any EventLoop = MultiThreadedEventLoopGroup.singleton.next()
        let timer: Scheduled<Void> = loop.scheduleTask(in: TimeAmount(duration)) {}
        try await withTaskCancellationHandler {
            try await timer.futureResult.get()
        } onCancel: {
            timer.cancel()
        }
    }

    private func route(_ request: HTTPRequest, deadline: ContinuousClock.Instant) async throws -> HTTPResponse {
        if self.url.isEncrypted { return try await self.send(request, to: "https://\(self.url.authority)") }
        var failure: (any Error)?
        for address in try await self.resolver.addresses() {
            do {
                return try await self.send(request, to: "http://\(address.plainDescription)")
            } catch {
                if !Task.isCancelled || ContinuousClock.now >= deadline { self.resolver.onFailure(of: address) }
                if Task.isCancelled { throw error }
                failure = failure ?? error
            }
        }
        throw failure ?? HTTPAccessError("the host has no address")
    }

    private func send(_ request: HTTPRequest, to origin: String) async throws -> HTTPResponse {
        let message: HTTPClientRequest = self.message(request, origin: origin)
        do {
            return try await Self.execute(message, with: self.client, bytesMax: request.responseBytesMax)
        } catch let error where Self.isConnectionLoss(error) {
            return try await Self.execute(message, with: self.retryClient, bytesMax: request.responseBytesMax)
        }
    }

    private static func execute(
        _ message: HTTPClientRequest,
        with client: HTTPClient,
        bytesMax: Int
    ) async throws -> HTTPResponse {
        try Task.checkCancellation()
        let response: HTTPClientResponse = try await client.execute(message, deadline: .distantFuture)
        let body: ByteBuffer = try await response.body.collect(upTo: bytesMax)
        // Cancellation may have cut the body short.
        try Task.checkCancellation()
        return HTTPResponse(status: Int(response.status.code), body: Array(body.readableBytesView))
    }

    private func message(_ request: HTTPRequest, origin: String) -> HTTPClientRequest {
        var message: HTTPClientRequest = HTTPClientRequest(url: origin + self.url.target)
        message.headers = HTTPHeaders(request.headers.map { ($0.name, $0.value) })
        let defaults: [(String, String?)] = [
            ("Host", self.url.authority), ("User-Agent", "dunlin"), ("Authorization", self.url.authorization),
        ]
        for case (let name, let value?) in defaults where !message.headers.contains(name: name) {
            message.headers.add(name: name, value: value)
        }
        if request.method == .post {
            message.method = .POST
            message.body = .bytes(ByteBuffer(bytes: request.body))
        }
        return message
    }

    private static func isConnectionLoss(_ error: any Error) -> Bool {
        switch error {
        case let error as HTTPClientError: error == .remoteConnectionClosed
        case is IOError, ChannelError.ioOnClosedChannel, NIOSSLError.uncleanShutdown: true
        default: false
        }
    }

    /// Only known errors are described, because others could quote a header or the URL.
    private static func reason(_ error: any Error, bytesMax: Int) -> String {
        switch error {
        case let error as HTTPAccessError: error.description
        case let error as HTTPClientError: error.shortDescription.lowercased()
        case let error as NIOConnectionError:
            error.connectionErrors.last.map { plainDescription(of: $0.error) } ?? "cannot resolve the host name"
        case is NIOTooManyBytesError: "the response is larger than \(bytesMax) bytes"
        case is HTTPParserError: "the response is not valid HTTP"
        case is IOError, is ChannelError, is SocketAddressError, is SocketAddressError.UnknownHost, is NIOSSLError,
            is BoringSSLError, is NIOSSLExtraError, is CancellationError:
            plainDescription(of: error)
        default: "the request failed"
        }
    }
}
