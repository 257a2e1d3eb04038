import NIOCore
import Support

/// The client's address and certificate name, as the transport reports them.
struct RemoteEndpoint {
    /// The socket's remote address, or the one that a proxy names.
    private(set) var address: SocketAddress?
    /// The address must not count as private: it was reported by a proxy that itself has a public address, or it is
    /// that of a proxy which is not trusted or did not name its client.
    private(set) var isBehindPublicProxy: Bool = false
    /// The common name in the client's verified certificate, or its whole subject if the listener asks for that.
    private(set) var certificateName: String?

    init(_ address: SocketAddress?) {
        self.address = address
    }

    var origin: AddressOrigin? { self.address.flatMap { AddressOrigin($0) } }

    /// - Parameter source: nil if the proxy names no address, and the socket's applies.
    mutating func onProxied(source: SocketAddress?) {
        guard let source else { return }
        self.isBehindPublicProxy = !AddressRule.isPrivate(self.address)
        self.address = source
    }

    /// Applies `X-Forwarded-For`, which is read after any PROXY protocol header.
    mutating func onForwarded(_ client: TrustedProxies.Client) {
        if client.isBehindPublicProxy || !client.isNamed { self.isBehindPublicProxy = true }
        self.address = client.address
    }

    mutating func onUntrustedProxy() {
        self.isBehindPublicProxy = true
    }

    mutating func onHandshake(_ certificate: PeerCertificate?, usesWholeSubject: Bool) {
        self.certificateName = usesWholeSubject ? certificate?.subject : certificate?.commonName
    }
}
