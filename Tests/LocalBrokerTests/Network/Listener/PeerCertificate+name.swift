import NIOSSL

@testable import DunlinAuth
@testable import LocalBroker

extension PeerCertificate {
    static func commonName(_ certificate: NIOSSLCertificate) -> String? {
        (try? certificate.toDERBytes()).flatMap { PeerCertificate(der: $0) }?.commonName
    }
}
