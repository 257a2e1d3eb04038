import DunlinControl
import NIOCore
import NIOHTTP1
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// An HTTP response, which is either small enough to be sent in one piece or a stream.
struct ConsoleResponse: Sendable {
    /// Produces a response in parts. `write` returns true once a part has been sent, and false if the client is gone.
    typealias Stream = @Sendable (_ write: @Sendable (String) async -> Bool) async -> Void

    private struct ProblemFields: Encodable {
        var type: String
        var title: String
        var detail: String
        var pending: [String]?
    }

    var status = HTTPResponseStatus.ok
    var type = Self.plainText
    var body: String
    /// Replaces `body` for content that may be binary.
    var bytes: [UInt8]?
    /// Produces the content that follows the body, for as long as the client is connected.
    var stream: Stream?
    /// The authorization of the stream, which ends when the grant is no longer valid.
    var grant: AccessGrant?
    var headers: [(name: String, value: String)] = []

    private static let plainText = "text/plain; charset=utf-8"

    /// By default, a browser must not run scripts in a response, embed it in another page or cache it.
    static let standardHeaders: [(String, String)] = [
        (
            "Content-Security-Policy",
            "default-src 'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        ),
        ("X-Content-Type-Options", "nosniff"), ("Referrer-Policy", "no-referrer"), ("Cache-Control", "no-store"),
    ]

    init(status: HTTPResponseStatus = .ok, type: String = Self.plainText, _ body: String) {
        self.status = status
        self.type = type
        self.body = body
    }

    init(json value: some Encodable) {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        // Strings and finite numbers can always be encoded.
        let body = (try? encoder.encode(value)).map { String(decoding: $0, as: UTF8.self) }
        self.init(type: "application/json", (body ?? "{}") + "\n")
    }

    /// An error response as `application/problem+json` (RFC 9457).
    init(_ problem: ConsoleProblem) {
        self.status = problem.kind.status
        self.type = "application/problem+json"
        self.headers = problem.headers
        let fields: ProblemFields = ProblemFields(
            type: "problems/\(problem.kind.rawValue)",
            title: problem.kind.title,
            detail: problem.detail,
            pending: problem.pending
        )
        self.body = Self(json: fields).body
    }

    var content: ByteBuffer { self.bytes.map { ByteBuffer(bytes: $0) } ?? ByteBuffer(string: self.body) }

    func head(_ version: HTTPVersion, keepsAlive: Bool) -> HTTPResponseHead {
        var headers = HTTPHeaders([("Content-Type", self.type), ("Date", HTTPDate.text(of: Date()))])
        if self.stream == nil { headers.add(name: "Content-Length", value: "\(self.content.readableBytes)") }
        headers.add(contentsOf: Self.standardHeaders)
        for (name, value) in self.headers { headers.replaceOrAdd(name: name, value: value) }
        if !keepsAlive { headers.add(name: "Connection", value: "close") }
        if keepsAlive, version == .http1_0 { headers.add(name: "Connection", value: "keep-alive") }
        return HTTPResponseHead(version: version, status: self.status, headers: headers)
    }
}

/// Why a request failed.
struct ConsoleProblem: Error {
    enum Kind: String, CaseIterable {
        case badRequest = "bad-request"
        case badParameter = "bad-parameter"
        case notPossible = "not-possible"
        case notAllowed = "not-allowed"
        case nodeUnresponsive = "node-silent"
        case tooMany = "too-many"
        case loginNeeded = "login-needed"
        case notFound = "not-found"
        case wrongMethod = "wrong-method"
        case wrongHost = "wrong-host"
        case bodyTooLarge = "body-too-large"
        case headersTooLarge = "headers-too-large"
        case starting

        var status: HTTPResponseStatus {
            switch self {
            case .badRequest, .badParameter: .badRequest
            case .notPossible: .conflict
            case .notAllowed: .forbidden
            case .nodeUnresponsive: .gatewayTimeout
            case .tooMany: .tooManyRequests
            case .loginNeeded: .unauthorized
            case .notFound: .notFound
            case .wrongMethod: .methodNotAllowed
            case .wrongHost: .misdirectedRequest
            case .bodyTooLarge: .payloadTooLarge
            case .headersTooLarge: .requestHeaderFieldsTooLarge
            case .starting: .serviceUnavailable
            }
        }

        var title: String {
            switch self {
            case .badRequest: "Malformed request."
            case .badParameter: "Invalid parameter."
            case .notPossible: "The node cannot fulfil the request."
            case .notAllowed: "Permission denied."
            case .nodeUnresponsive: "A node did not respond."
            case .tooMany: "Too many requests."
            case .loginNeeded: "Authentication required."
            case .notFound: "Not found."
            case .wrongMethod: "Method not allowed."
            case .wrongHost: "Host name not allowed."
            case .bodyTooLarge: "Request body too large."
            case .headersTooLarge: "Request headers too large."
            case .starting: "The node is starting."
            }
        }
    }

    var kind: Kind
    /// The explanation or remedy that is shown to the caller.
    var detail: String
    /// Set if another node did not respond.
    var missing: UnavailableNode?
    /// The allowed methods, if the request used another one.
    var allow: String?
    /// Set if a change was applied in part: the members that it has not reached.
    var pending: [String]?
    var retrySeconds: Int = 1

    var headers: [(name: String, value: String)] {
        switch self.kind {
        case .loginNeeded: [("WWW-Authenticate", "Bearer")]
        case .tooMany: [("Retry-After", "\(self.retrySeconds)")]
        default: self.allow.map { [("Allow", $0)] } ?? []
        }
    }

    init(_ kind: Kind, _ detail: String) {
        self.kind = kind
        self.detail = detail
    }

    init(_ missing: UnavailableNode) {
        let detail =
            switch missing.reason {
            case .unresponsive, .failed: "\(missing.name.nodeDisplayName) did not respond."
            case .unlinked:
                "This node has no link to \(missing.name.nodeDisplayName). Send the request to a node that has one."
            case .old:
                """
                \(missing.name.nodeDisplayName) runs a version that does not support requests from other nodes. \
                Upgrade it.
                """
            }
        self.init(.nodeUnresponsive, detail)
        self.missing = missing
    }
}
