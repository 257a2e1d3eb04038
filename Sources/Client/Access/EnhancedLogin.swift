/// The client's side of one enhanced authentication exchange, such as SCRAM (MQTT 5, section 4.12).
///
/// The client calls its methods one at a time.
public protocol EnhancedLogin: Sendable {
    /// The name of the Authentication Method.
    var method: String { get }
    /// Returns the Authentication Data for CONNECT, or `nil` to send none.
    func begin() async throws -> [UInt8]?
    /// Returns the response to a challenge from the server.
    func answer(to data: [UInt8]?) async throws -> [UInt8]?
    /// Verifies the final data from a server that has accepted the client.
    ///
    /// Throw an error if the server has not proved its identity. The client then closes the connection.
    func finish(_ data: [UInt8]?) async throws
}
