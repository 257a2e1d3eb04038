import Logging
import Synchronization

/// One URL of an authentication service. Paces the requests and reports outages.
final class ServiceEndpoint: Sendable {
    enum Purpose: String {
        case logins = "auth-url"
        case superusers = "auth-superuser-url"
        case topics = "auth-acl-url"
    }

    private final class Pending: Sendable, Equatable {
        let body: String
        let cacheKey: [UInt8]?
        let reply: AsyncStream<ServiceDecision>.Continuation

        init(body: String, cacheKey: [UInt8]?, reply: AsyncStream<ServiceDecision>.Continuation) {
            self.body = body
            self.cacheKey = cacheKey
            self.reply = reply
        }

        static func == (left: Pending, right: Pending) -> Bool { left === right }
    }

    static let responseBytesMax: Int = 64 * 1024

    let purpose: Purpose
    let cache: LoginCache?
    private let window: Mutex<RequestWindow<Pending>>
    private let url: HTTPURL
    private let requester: any HTTPRequesting
    private let format: HTTPAuthFormat
    private let timeout: Duration
    private let headerFile: HeaderFile?
    private let logger: Logger
    private let outages: Mutex<OutageReports> = Mutex(OutageReports())

    init(
        _ purpose: Purpose,
        url: HTTPURL,
        requester: any HTTPRequesting,
        configuration: HTTPAuthConfiguration,
        headerFile: HeaderFile?,
        logger: Logger
    ) {
        self.purpose = purpose
        self.cache = purpose == .logins ? LoginCache(seconds: configuration.loginCacheSeconds) : nil
        self.window = Mutex(RequestWindow(timeout: .seconds(configuration.timeoutSeconds)))
        self.url = url
        self.requester = requester
        self.format = configuration.format
        self.timeout = .seconds(configuration.timeoutSeconds)
        self.headerFile = headerFile
        self.logger = logger
    }

    /// Why the latest request failed; nil if it did not, or was long ago.
    var outage: String? { self.outages.withLock { $0.reason(now: .now) } }

    func decide(_ body: String, cacheKey: [UInt8]? = nil) async -> ServiceDecision {
        if self.isCached(cacheKey) { return .allowed([:]) }
        let (decisions, reply) = AsyncStream<ServiceDecision>.makeStream()
        let pending = Pending(body: body, cacheKey: cacheKey, reply: reply)
        if !Task.isCancelled { self.window.withLock { $0.enqueue(pending, now: .now) } }
        self.sendWaiting()
        for await decision in decisions { return decision }
        self.window.withLock { $0.cancel(pending) }
        return .unavailable("the request was cancelled")
    }

    private func isCached(_ key: [UInt8]?) -> Bool { key.flatMap { self.cache?.contains($0) } ?? false }

    private func sendWaiting() {
        while let (pending, flight) = self.window.withLock({ $0.next(now: .now) }) {
            if self.isCached(pending.cacheKey) {
                self.window.withLock { $0.onSkipped() }
                pending.reply.yield(.allowed([:]))
            } else {
                // The request continues even if its client gives up, because the service remains busy with it.
                Task { await self.complete(pending, flight) }
            }
        }
    }

    private func complete(_ pending: Pending, _ flight: RequestWindow<Pending>.Flight) async {
        let decision: ServiceDecision = await self.send(pending.body)
        if case .allowed = decision, let key: [UInt8] = pending.cacheKey { self.cache?.insert(key) }
        self.report(decision)
        let failed: [Pending] = self.window.withLock {
            $0.onFinished(flight, isDecided: decision.isDecision, now: .now)
        }
        pending.reply.yield(decision)
        for other in failed { other.reply.yield(.unavailable("an earlier request timed out")) }
        self.sendWaiting()
    }

    private func send(_ body: String) async -> ServiceDecision {
        var headers: [HTTPHeader] = self.headerFile?.headers ?? []
        if !headers.contains(where: { $0.name.lowercased() == "content-type" }) {
            headers.append(HTTPHeader(name: "Content-Type", value: self.format.contentType))
        }
        let request: HTTPRequest = HTTPRequest(
            method: .post,
            headers: headers,
            body: Array(body.utf8),
            responseBytesMax: Self.responseBytesMax,
            timeout: self.timeout
        )
        do throws(HTTPAccessError) {
            let response: HTTPResponse = try await self.requester.send(request)
            // Many services say "not a superuser" with these statuses, whatever their format.
            if self.purpose == .superusers, [400, 401, 403].contains(response.status) {
                return .denied(status: response.status)
            }
            return ServiceDecision(response, format: self.format)
        } catch {
            return .unavailable(error.description)
        }
    }

    private func report(_ decision: ServiceDecision) {
        if case .unavailable(let reason) = decision {
            guard self.outages.withLock({ $0.onFailure(reason, now: .now) }) else { return }
            self.logger.warning("authentication service is unavailable: \(reason)", metadata: ["url": "\(self.url)"])
        } else if self.outages.withLock({ $0.onSuccess() }) {
            self.logger.notice("authentication service is available again", metadata: ["url": "\(self.url)"])
        }
    }
}

/// Limits log lines about a service to one failure and one recovery in ten seconds. Each event returns whether to log it.
struct OutageReports {
    private var lastReport: ContinuousClock.Instant?
    private var isReported: Bool = false
    private var failure: (reason: String, time: ContinuousClock.Instant)?

    /// The reason for the latest failure. It expires after five minutes, because without further requests nothing would
    /// show that the service has recovered.
    func reason(now: ContinuousClock.Instant) -> String? {
        self.failure.flatMap { now - $0.time < .seconds(300) ? $0.reason : nil }
    }

    mutating func onFailure(_ reason: String, now: ContinuousClock.Instant) -> Bool {
        self.failure = (reason, now)
        if let last: ContinuousClock.Instant = self.lastReport, now - last < .seconds(10) { return false }
        self.lastReport = now
        self.isReported = true
        return true
    }

    mutating func onSuccess() -> Bool {
        self.failure = nil
        defer { self.isReported = false }
        return self.isReported
    }
}
