import NIOCore
import NIOSSL
import NIOTLS
import SwiftASN1
import X509

/// Lets a connection begin when the server's certificate has the name that the client wants.
///
/// NIOSSL also takes a certificate for the address to which the name leads. Whoever can change where it leads would need no
/// certificate for the name.
final class ServerNameCheck: ChannelInboundHandler {
    typealias InboundIn = NIOAny

    private let name: String

    init(_ name: String) {
        self.name = name
    }

    // What follows must say nothing before.
    func channelActive(context: ChannelHandlerContext) {}

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        if case .handshakeCompleted? = event as? TLSUserEvent {
            guard let certificate = try? context.pipeline.syncOperations.nioSSL_peerCertificate(),
                Self.names(of: certificate).map({ names in names.contains { Self.matches($0, self.name) } }) ?? true
            else {
                context.fireErrorCaught(WrongServerName(name: self.name))
                context.close(promise: nil)
                return
            }
            context.fireChannelActive()
        }
        context.fireUserInboundEventTriggered(event)
    }

    /// - Returns: nil if there are no names for hosts or addresses at all: then NIOSSL has looked at the subject.
    private static func names(of certificate: NIOSSLCertificate) -> [String]? {
        // BoringSSL has read it already.
        guard let bytes = try? certificate.toDERBytes(), let parsed = try? Certificate(derEncoded: bytes) else {
            return []
        }
        guard let names = try? parsed.extensions.subjectAlternativeNames, !names.isEmpty else { return nil }
        return names.compactMap { if case .dnsName(let name) = $0 { name } else { nil } }
    }

    /// Whether a name of a certificate, whose first part may be `*`, is that of a host. (RFC 6125, section 6.4)
    static func matches(_ pattern: String, _ host: String) -> Bool {
        let host = host.hasSuffix(".") ? host.dropLast() : host[...]
        let patternParts = pattern.lowercased().split(separator: ".", omittingEmptySubsequences: false)
        let hostParts = host.lowercased().split(separator: ".", omittingEmptySubsequences: false)
        guard patternParts.count == hostParts.count, patternParts.first == "*", hostParts.count > 2 else {
            return patternParts == hostParts
        }
        return patternParts.dropFirst() == hostParts.dropFirst()
    }
}

struct WrongServerName: Error, CustomStringConvertible {
    let name: String
    var description: String { "the server's certificate is not valid for \(self.name)" }
}
