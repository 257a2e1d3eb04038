import Logging
import Synchronization

/// One URL of an authentication service. Logs its outages.
final class ServiceEndpoint: Sendable {
    static let responseBytesMax: Int = 64 * 1024

    private let url: HTTPURL
    private let requester: any HTTPRequesting
    private let format: HTTPAuthFormat
    private let timeout: Duration
    private let headerFile: HeaderFile?
    private let logger: Logger
    private let outages: Mutex<OutageReports> = Mutex(OutageReports())

    init(
        url: HTTPURL,
        requester: any HTTPRequesting,
        configuration: HTTPAuthConfiguration,
        headerFile: HeaderFile?,
        logger: Logger
    ) {
        self.url = url
        self.requester = requester
        self.format = configuration.format
        self.timeout = .seconds(configuration.timeoutSeconds)
        self.headerFile = headerFile
        self.logger = logger
    }

    func ask(_ body: String) async -> ServiceAnswer {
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
        let answer: ServiceAnswer
        do throws(HTTPAccessError) {
            answer = ServiceAnswer(try await self.requester.send(request), format: self.format)
        } catch {
            answer = .unavailable(error.description)
        }
        if !Task.isCancelled { self.report(answer) }
        return answer
    }

    private func report(_ answer: ServiceAnswer) {
        if case .unavailable(let reason) = answer {
            guard self.outages.withLock({ $0.onFailure(now: .now) }) else { return }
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

    mutating func onFailure(now: ContinuousClock.Instant) -> Bool {
        if let last: ContinuousClock.Instant = self.lastReport, now - last < .seconds(10) { return false }
        self.lastReport = now
        self.isReported = true
        return true
    }

    mutating func onSuccess() -> Bool {
        defer { self.isReported = false }
        return self.isReported
    }
}
