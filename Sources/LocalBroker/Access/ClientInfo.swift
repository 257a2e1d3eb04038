public import NIOCore
public import Protocol

/// What a broker knows of one connection of a client. Never changes while the connection lasts, but for a client that authenticates
/// again: from then on hooks get another object.
public final class ClientInfo: Sendable {
    /// The client identifier, also where the broker chose it.
    public let clientID: String
    /// The user that the client was accepted as; nil for none.
    public let userName: String?
    /// Where the client connects from; nil if that is not known.
    public let remoteAddress: SocketAddress?
    /// The name of the listener that it came to.
    public let listener: String
    /// Its CONNECT, without the password.
    public let connect: Connect
    /// The certificate that it has proved to have, in DER; nil if it showed none.
    public let certificate: [UInt8]?
    /// What the authenticator attached to it.
    public let attachment: (any Sendable)?

    /// The version of MQTT that it speaks.
    public var version: ProtocolVersion { self.connect.version }

    /// A client, as hooks get it. Public so that they can be tested.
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
