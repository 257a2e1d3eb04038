import DunlinAuth
package import DunlinFiles
import NIOCore
import Support

/// Fetches a JSON Web Key Set from a URL.
package struct HTTPKeySource: JWTKeySource, CustomStringConvertible, CustomReflectable {
    package let identity: String
    private let requester: any HTTPRequesting
    private let timeout: Duration

    /// - Parameter caFile: the trusted CA certificates; nil for the system's.
    package init(url: String, caFile: String?, timeoutSeconds: Int) throws(HTTPAccessError) {
        let parsed: HTTPURL = try Self.parse(url)
        let requester: HTTPRequester = try HTTPRequester(url: parsed, trustFile: caFile, policy: .loopback)
        self.init(identity: url, requester: requester, timeout: .seconds(timeoutSeconds))
    }

    init(identity: String, requester: any HTTPRequesting, timeout: Duration) {
        self.identity = identity
        self.requester = requester
        self.timeout = timeout
    }

    /// Omits the URL, which may contain credentials.
    package var description: String { "a JWT key URL" }
    package var customMirror: Mirror { Mirror(self, children: []) }

    /// Why keys cannot be fetched from this URL; nil if they can.
    package static func problem(url: String) -> String? {
        do throws(HTTPAccessError) {
            _ = try Self.parse(url)
            return nil
        } catch {
            return error.description
        }
    }

    /// Anybody who can alter the response can log in as any user, so plain HTTP must not leave this host.
    private static func parse(_ text: String) throws(HTTPAccessError) -> HTTPURL {
        let url: HTTPURL = try HTTPURL(text)
        guard url.isEncrypted || Self.isLoopback(url.host) else {
            throw HTTPAccessError("the URL must use https unless its host is localhost or a loopback address")
        }
        return url
    }

    private static func isLoopback(_ host: String) -> Bool {
        guard let address = try? SocketAddress(ipAddress: host, port: 0) else {
            return host.lowercased() == "localhost"
        }
        return address.withIPBytes { AddressScope($0) == .loopback }
    }

    package func fetch() async throws(AccessFileError) -> [UInt8] {
        let request: HTTPRequest = HTTPRequest(
            method: .get,
            headers: [HTTPHeader(name: "Accept", value: "application/json, application/jwk-set+json")],
            responseBytesMax: JWTKeySet.fileBytesMax,
            timeout: self.timeout
        )
        let response: HTTPResponse
        do throws(HTTPAccessError) {
            response = try await self.requester.send(request)
        } catch {
            throw AccessFileError(error.description)
        }
        guard response.status == 200 else {
            let hint: String = (300..<400).contains(response.status) ? " (redirects are not followed)" : ""
            throw AccessFileError("the server responded with status \(response.status)\(hint)")
        }
        return response.body
    }
}
