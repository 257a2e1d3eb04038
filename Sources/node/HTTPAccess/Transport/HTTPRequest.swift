/// Sends requests to one URL.
package protocol HTTPRequesting: Sendable {
    /// Does not follow redirects. Throws promptly when the task is cancelled.
    func send(_ request: HTTPRequest) async throws(HTTPAccessError) -> HTTPResponse
}

/// A request that is safe to repeat.
package struct HTTPRequest: Sendable {
    package enum Method: Sendable {
        case get
        case post
    }

    package var method: Method
    package var headers: [HTTPHeader] = []
    package var body: [UInt8] = []
    package var responseBytesMax: Int
    /// The time limit for the whole request, from waiting for a connection to the last byte of the response.
    package var timeout: Duration
}

package struct HTTPHeader: Hashable, Sendable {
    package var name: String
    package var value: String
}

package struct HTTPResponse: Hashable, Sendable {
    package var status: Int
    package var body: [UInt8]
}
