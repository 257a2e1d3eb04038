/// A client that is connected to the virtual address of a gateway pair.
package struct VirtualClient: Codable, Hashable, Sendable {
    /// The ends of a TCP connection, apart from the virtual address itself.
    package struct Endpoint: Codable, Hashable, Sendable {
        package var host: String
        package var port: UInt16
        package var localPort: UInt16

        package init(host: String, port: UInt16, localPort: UInt16) {
            (self.host, self.port, self.localPort) = (host, port, localPort)
        }
    }

    /// Longer client IDs and user names are truncated, which bounds the size of a list of clients.
    private static let nameLengthMax: Int = 128

    /// Identifies the connection within its process.
    package var number: UInt64
    package var endpoint: Endpoint
    package var id: String
    package var user: String?
    /// The number of subscriptions, and the age of the connection, when this value was created.
    package var subscriptions: Int = 0
    package var connectedMilliseconds: Int = 0

    package init(number: UInt64, endpoint: Endpoint, id: String, user: String?) {
        self.number = number
        self.endpoint = endpoint
        self.id = String(id.unicodeScalars.prefix(Self.nameLengthMax))
        self.user = user.map { String($0.unicodeScalars.prefix(Self.nameLengthMax)) }
    }
}
