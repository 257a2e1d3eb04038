import Cluster
import LocalBroker
import TestSupport

extension TestCertificates {
    /// Writes a node's files: a certificate signed by this CA, its key, and this CA's certificate for verifying peers.
    func linkFiles(_ name: String, daysLeft: Double = 10) throws -> LinkCredentials.CertificateFiles {
        let signed = try self.sign(name, daysLeft: daysLeft)
        let files = LinkCredentials.CertificateFiles(
            certificate: .file(self.path("\(name).pem")),
            privateKey: .file(self.path("\(name).key")),
            ca: .file(self.path("\(name)-ca.pem"))
        )
        try self.write(signed.certificatePEM, to: "\(name).pem")
        try self.write(signed.keyPEM, to: "\(name).key")
        try self.write(self.ca.certificatePEM, to: "\(name)-ca.pem")
        return files
    }
}
