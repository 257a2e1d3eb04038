/// Requests a link with which a user of the control socket can log in to the web console without a password.
package struct ConsoleLinkRequest: ControlRequest {
    package static let command = "console"

    package init() {}

    package struct Response: Codable, Equatable, Sendable {
        package var node: String
        /// The URL to open in a browser. It is valid for a single login.
        package var address: String
        /// How long the link is valid.
        package var seconds: Int

        package init(node: String, address: String, seconds: Int) {
            self.node = node
            self.address = address
            self.seconds = seconds
        }
    }
}
