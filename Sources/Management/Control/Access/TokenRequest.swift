/// Requests an HTTP API token for a user of the control socket.
package struct TokenRequest: ControlRequest {
    package static let command = "token"

    /// The requester, for the log.
    package var author: String?

    package init(author: String? = nil) {
        self.author = author
    }

    package struct Response: Codable, Equatable, Sendable {
        package var node: String
        /// The address and port of the HTTP API.
        package var address: String
        package var token: String
        /// How long the token is valid.
        package var seconds: Int

        package init(node: String, address: String, token: String, seconds: Int) {
            self.node = node
            self.address = address
            self.token = token
            self.seconds = seconds
        }
    }
}
