import NIOCore
import NIOSSL
import Protocol

/// The client, as hooks and events show it to the embedding application.
extension Connection {
    /// Returns the client's `ClientInfo`. Every call returns the same object until the client re-authenticates.
    ///
    /// For a client to which no access rule applies, the object is created on first use. By then most of CONNECT may
    /// have been discarded, unless `AccessControl.keepsClientInfo` is set.
    func clientInfo() -> ClientInfo {
        if let info = self.clientAccess?.identity.info { return info }
        let info = self.makeClientInfo(userName: self.clientAccess?.userName, attachment: nil)
        guard let access = self.clientAccess else {
            // This `ClientAccess` restricts nothing, and exists only to hold the `ClientInfo`.
            let unrestricted = ClientAccess(
                clientID: info.clientID,
                client: AcceptedClient(userName: nil),
                identity: AuthenticatedIdentity(credential: .none, info: info),
                expiry: .distantFuture,
                rules: nil,
                authorizer: nil,
                method: nil
            )
            self.authorization.grant(unrestricted)
            return info
        }
        var identity: AuthenticatedIdentity = access.identity
        identity.info = info
        access.update(identity: identity, grant: access.grant, expiry: access.expiry, rules: access.rules)
        return info
    }

    /// Creates a new `ClientInfo` with the CONNECT data of the previous `ClientInfo`. The previous attachment is kept
    /// if `attachment` is nil.
    func makeClientInfo(userName: String?, attachment: (any Sendable)?) -> ClientInfo {
        let earlier = self.clientAccess?.identity.info
        return ClientInfo(
            clientID: self.clientAccess?.clientID ?? self.clientID,
            userName: userName,
            remoteAddress: self.remoteAddress,
            listener: self.listener.configuration.name,
            connect: earlier?.connect ?? self.login?.request.connect ?? self.rememberedConnect,
            certificate: earlier?.certificate ?? self.login?.request.certificate ?? self.certificate,
            attachment: attachment ?? earlier?.attachment
        )
    }

    /// Reconstructs CONNECT from the fields that the connection keeps for its own use.
    private var rememberedConnect: Connect {
        var connect = Connect(
            version: self.version,
            cleanStart: self.connect.requestedSessionExpiry == 0,
            keepAlive: self.connect.keepAlive,
            clientIdentifier: self.clientID,
            userName: self.clientAccess?.userName
        )
        if self.version == .v5 { connect.properties.sessionExpiryInterval = self.connect.requestedSessionExpiry }
        connect.isBridge = self.connect.isBridge
        return connect
    }

    /// The client's certificate in DER. TLS has verified it.
    var certificate: [UInt8]? {
        guard let tls = self.listener.tls, tls.options.clientCertificates != .none, let context = self.context,
            // This throws only if there is no TLS handler, and then there is no certificate.
            let handler = try? context.pipeline.syncOperations.handler(type: NIOSSLServerHandler.self)
        else { return nil }
        // BoringSSL can encode any certificate that it has parsed.
        return try? handler.peerCertificate?.toDERBytes()
    }
}
