public import LocalBroker
public import Logging

/// The listener and access settings of a `Console`.
public struct ConsoleConfiguration: Sendable {
    /// The address to listen on. Defaults to 127.0.0.1.
    public var host = "127.0.0.1"
    /// The port to listen on. Defaults to 7948; 0 selects a free port.
    public var port = 7948
    /// A PEM file with the certificate and its chain, which enables HTTPS on the same port.
    ///
    /// Direct HTTP requests from other hosts are then redirected to HTTPS. The file is reloaded when it changes.
    public var certificateFile: String?
    /// A PEM file with the certificate's private key. It is reloaded when it changes.
    public var privateKeyFile: String?
    /// CA certificates in PEM that supply intermediates that `certificateFile` lacks.
    public var caFile: String?
    /// The certificate and its chain in memory. If set, `certificateFile` is ignored.
    public var certificatePEM: InMemoryPEM?
    /// The private key in memory. If set, `privateKeyFile` is ignored.
    public var privateKeyPEM: InMemoryPEM?
    /// The CA certificates in memory. If set, `caFile` is ignored.
    public var caPEM: InMemoryPEM?
    /// The minimum TLS version for HTTPS clients. Defaults to TLS 1.2.
    public var minimumTLSVersion: BrokerConfiguration.Listener.TLSOptions.Version = .v12
    /// The HTTP clients that need no credentials. Defaults to `.nobody`. Health checks never need any.
    ///
    /// A proxy on this host that adds no forwarding header makes all of its clients appear as `.loopback`.
    public var anonymous: Anonymous = .nobody
    /// A file of API tokens, which is reloaded when it changes.
    ///
    /// Each line has a permission, such as `metrics`, `view` or `operate`, then a space and a token.
    public var tokenFile: String?
    /// The password file for logins, in the same format as for MQTT clients. It is reloaded when it changes.
    public var passwordFile: String?
    /// The users in the password file or directory who have the `operate` permission.
    public var users: [String] = []
    /// The users in the password file or directory who have the `view` permission.
    public var viewers: [String] = []
    public var logger = Logger(label: "dunlin.console")

    public init() {}

    /// The HTTP clients that are allowed without credentials.
    public enum Anonymous: String, Sendable, CaseIterable {
        /// Clients on this host.
        case loopback
        /// Clients on this host or at private addresses.
        case `private`
        /// All clients must authenticate.
        case nobody
    }
}
