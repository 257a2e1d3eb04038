/// Asks whether a client may publish to a topic or subscribe to a filter.
package struct AccessRequest: ControlRequest {
    package static let command = "access"

    package var id: String
    /// Exactly one of `publish` and `subscribe` is set.
    package var publish: String?
    package var subscribe: String?

    package init(id: String, publish: String? = nil, subscribe: String? = nil) {
        self.id = id
        self.publish = publish
        self.subscribe = subscribe
    }

    package struct Response: Codable, Equatable, Sendable {
        /// `allowed`, `denied`, or `undecided` if the application decides each time. Nil if the client is not connected
        /// to this node.
        package var access: String?

        package init(access: String?) {
            self.access = access
        }
    }
}
