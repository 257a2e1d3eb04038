public import NIOCore
public import Protocol

/// An immutable description of a client's connection. After re-authentication, hooks receive a new instance.
public final class ClientInfo: Sendable {
    /// The client identifier, which the broker may have assigned.
    public let clientID: String
    /// The user name under which the client was accepted, if any.
    public let userName: String?
    /// The client's address, if known.
    public let remoteAddress: SocketAddress?
    /// The name of the listener that accepted the connection.
    public let listener: String
    /// The client's CONNECT packet, without the password.
    public let connect: Connect
    /// The verified client certificate in DER, if any.
    public let certificate: [UInt8]?
    /// The value that the authenticator set as `AcceptedClient.attachment`.
    public let attachment: (any Sendable)?

    /// The connection's MQTT version.
    public var version: ProtocolVersion { self.connect.version }

    /// Creates a client description, for example to test a hook.
    public init(
        clientID: String,
        userName: String? = nil,
        remoteAddress: SocketAddress? = nil,
        listener: String = "mqtt",
        connect: Connect? = nil,
        certificate: [UInt8]? = nil,
        attachment: (any Sendable)? = nil
    ) {
        var connect = connect ?? Connect(version: .v5, clientIdentifier: clientID)
        connect.password = nil
        self.clientID = clientID
        self.userName = userName
        self.remoteAddress = remoteAddress
        self.listener = listener
        self.connect = connect
        self.certificate = certificate
        self.attachment = attachment
    }
}
