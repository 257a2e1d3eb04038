package import NIOCore
package import NIOSSL
import Support

/// Checks that a certificate, whose chain BoringSSL has verified, identifies the intended server.
///
/// NIOSSL's own check rejects an IP address as common name and host names with underscores. It also accepts a
/// certificate for the address to which a name resolves, which would make the result depend on DNS.
package struct ServerNameCheck {
    private let name: String
    private let host: String
    private let settings: ClientTLS

    package init(_ server: ServerAddress, _ settings: ClientTLS) {
        self.name = settings.serverName ?? server.certificateName ?? server.host
        self.host = server.certificateName ?? server.host
        self.settings = settings
    }

    /// The name for Server Name Indication, which allows only host names.
    var indicatedName: String? {
        let name: String = self.isHostName ? self.name : self.host
        return Self.addressBytes(name) == nil ? name : nil
    }

    /// Whether the configured name is a host name, rather than a pattern or a common name such as "MQTT Broker".
    private var isHostName: Bool {
        HostName.isValid(self.name[...]) && self.name.allSatisfy { $0.isASCII && $0 != "*" }
    }

    package func verify(_ certificate: NIOSSLCertificate?, from peer: SocketAddress?) throws {
        guard self.settings.verification == .full else { return }
        guard let certificate, self.accepts(certificate, from: peer) else { throw WrongServerName(name: self.name) }
    }

    private func accepts(_ certificate: NIOSSLCertificate, from peer: SocketAddress?) -> Bool {
        var names: [String] = []
        var addresses: [[UInt8]] = []
        // Unlike swift-certificates, this accessor works with every key and signature algorithm.
        let alternatives: _SubjectAlternativeNames = certificate._subjectAlternativeNames()
        for entry in alternatives {
            if entry.nameType == .dnsName { names.append(String(decoding: Array(entry.contents), as: UTF8.self)) }
            if entry.nameType == .ipAddress { addresses.append(Array(entry.contents)) }
        }
        // Like mosquitto, use the common name if there is no DNS name. If the certificate has alternative names, do so
        // only with CAs that the user has chosen, because name constraints then do not cover the common name.
        let commonNames: [String] = certificate.subjectName.filter { $0.type == .commonName }.map { $0.value }
        if alternatives.isEmpty || self.settings.trustSource != nil {
            if names.isEmpty { names = commonNames }
            if commonNames.contains(where: { $0 == self.settings.serverName }) { return true }
        }
        names.removeAll { name in name.utf8.contains { $0 == 0 || $0 >= 0x80 } }
        guard let address = Self.addressBytes(self.name) else { return names.contains { Self.matches($0, self.name) } }
        addresses.append(contentsOf: names.compactMap { Self.addressBytes($0) })
        if addresses.contains(address) { return true }
        // In a cluster that is addressed by IP, each member may have a certificate for its own address.
        guard let peer else { return false }
        return addresses.contains(peer.withIPBytes { [UInt8]($0) })
    }

    private static func addressBytes(_ text: String) -> [UInt8]? {
        // An error means that the text is not an IP address.
        guard let address = try? SocketAddress(ipAddress: text, port: 0) else { return nil }
        return address.withIPBytes { [UInt8]($0) }
    }

    /// Whether a certificate's name, whose first label may be `*`, matches a host. (RFC 6125, section 6.4)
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
