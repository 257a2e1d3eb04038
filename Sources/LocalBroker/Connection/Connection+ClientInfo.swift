import NIOCore
import NIOSSL
import Protocol

/// The client, as hooks and events show it to the embedding application.
extension Connection {
    /// Always the same object, until the client authenticates again.
    ///
    /// For a client to whom no rule applies it is made when it is first asked for. By then most of CONNECT may be
    /// forgotten: only `AccessControl.keepsClientInfo` has it kept.
    func clientInfo() -> ClientInfo {
        if let info = self.clientAccess?.proof.info { return info }
        let info = self.makeClientInfo(userName: self.clientAccess?.userName, attachment: nil)
        guard let access = self.clientAccess else {
            // It restricts nothing.
            let unrestricted = ClientAccess(
                clientID: info.clientID,
                client: AcceptedClient(userName: nil),
                proof: ClientProof(means: .none, info: info),
                expiry: .distantFuture,
                rules: nil,
                authorizer: nil,
                method: nil
            )
            self.authorization.grant(unrestricted)
            return info
        }
        var proof: ClientProof = access.proof
        proof.info = info
        access.update(proof: proof, grant: access.grant, expiry: access.expiry, rules: access.rules)
        return info
    }

    /// Makes the object anew, with what the one before it had of CONNECT. Without another attachment that stays too.
    func makeClientInfo(userName: String?, attachment: (any Sendable)?) -> ClientInfo {
        let earlier = self.clientAccess?.proof.info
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

    /// What the connection itself needs of CONNECT, and so still knows.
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
            // This throws only without such a handler, and then there is no certificate.
            let handler = try? context.pipeline.syncOperations.handler(type: NIOSSLServerHandler.self)
        else { return nil }
        // What BoringSSL has read it can write.
        return try? handler.peerCertificate?.toDERBytes()
    }
}
