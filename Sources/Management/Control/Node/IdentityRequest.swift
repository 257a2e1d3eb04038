/// Requests a node's name, release, addresses and data directory.
package struct IdentityRequest: ControlRequest {
    package static let command = "identity"

    package init() {}

    package struct Response: Codable, Equatable, Sendable {
        package var name: String
        package var release: String
        /// Address and port of each active listener, as in the `ready` line.
        package var addresses: [String: String]
        /// The path of the data directory without symbolic links; nil if there is none.
        package var data: String?

        package init(name: String, release: String, addresses: [String: String], data: String? = nil) {
            self.name = name
            self.release = release
            self.addresses = addresses
            self.data = data
        }

        /// Whether the responding node must exit before a node with the given name and data directory starts, as in a
        /// restart. A different node on the same host need not exit, even if both are named after the host.
        package func precedes(name: String, isNameGiven: Bool, data: String?) -> Bool {
            if data != nil, self.data == data { return true }
            // A node without a data directory is probably being upgraded to a release that has one by default.
            return self.name == name && (isNameGiven || self.data == nil || self.data == data)
        }
    }
}
