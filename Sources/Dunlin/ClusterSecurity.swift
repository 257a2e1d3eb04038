import Cluster
import Gossip
import LocalBroker
import Logging
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// What protects the traffic between nodes: keys for gossip and links, from a file or a secret, or certificates for
/// links in place of keys.
struct ClusterSecurity: Sendable {
    let keyFile: ClusterKeyFile?
    let secret: ClusterSecret?
    let certificates: LinkCredentials.CertificateFiles?

    /// The keys and credentials that were read at startup.
    struct Content: Sendable {
        var keyRing: KeyRing?
        var links: LinkCredentials
    }

    init(_ configuration: ClusterNodeConfiguration) {
        self.keyFile = configuration.clusterKeyFile.map { ClusterKeyFile(path: $0) }
        self.secret = configuration.secret
        self.certificates = configuration.linkCertificates?.sources
    }

    /// Reads the files, and logs warnings about them.
    ///
    /// - Throws: an error that prevents the start.
    func readAtStart(logger: Logger) throws(ClusterNodeError) -> Content {
        var keyRing: KeyRing? = try self.keyFile?.readAtStart()
        if let secret: ClusterSecret = self.secret { keyRing = KeyRing(secret.deriveKey()) }
        if self.secret?.isPadded == true {
            logger.warning("the cluster secret has leading or trailing whitespace; nodes without it cannot join")
        }
        let links: LinkCredentials
        do {
            links = try self.links(keyRing)
        } catch {
            throw ClusterNodeError(.cannotSecure, "cannot secure cluster links: \(plainDescription(of: error))")
        }
        if let files = self.certificates { Self.warnIfExpired(links, files, logger) }
        if let keyFile = self.keyFile, keyFile.isOpenToEveryone {
            logger.warning(
                "the cluster key file is world-readable; restrict it with chmod o-r",
                metadata: ["file": "\(keyFile.path)"]
            )
        }
        return Content(keyRing: keyRing, links: links)
    }

    private func links(_ keyRing: KeyRing?) throws -> LinkCredentials {
        if let certificates = self.certificates { return try LinkCredentials(certificates: certificates) }
        return try keyRing.map { try LinkCredentials(keys: $0) } ?? .none
    }

    /// Authenticates links by these keys from now on, unless they use certificates.
    private func use(_ keyRing: KeyRing, _ cluster: ClusterService?) throws {
        guard self.certificates == nil, let cluster else { return }
        cluster.setCredentials(try LinkCredentials(keys: keyRing))
    }

    /// The handler that changes the key file at a member's request; nil without keys.
    func changeKeys(_ cluster: ClusterService?) -> (@Sendable (KeyOperation) throws -> KeyRing)? {
        // A key derived from a secret cannot change, because a restart would undo the change and could exclude this
        // node from the cluster.
        if self.secret != nil { return { _ in throw KeyRefusal(ClusterSecret.keyChangeRefusal) } }
        guard let keyFile = self.keyFile else { return nil }
        return { operation in
            let keyRing = try keyFile.change(operation)
            try self.use(keyRing, cluster)
            return keyRing
        }
    }

    /// Reads the files again whenever they change.
    func watch(_ broker: Broker, cluster: ClusterService?, gossip: GossipNode, logger: Logger) {
        if let keyFile = self.keyFile {
            broker.watchFiles("cluster keys", [keyFile.path]) {
                try keyFile.read { keyRing in
                    try gossip.setKeyRing(keyRing)
                    try self.use(keyRing, cluster)
                }
            }
        }
        if let files = self.certificates, let cluster {
            broker.watchCertificates("link certificate", files.all) {
                let credentials = try LinkCredentials(certificates: files)
                Self.warnIfExpired(credentials, files, logger)
                cluster.setCredentials(credentials)
            }
        }
    }

    /// Logs a warning if the certificate has expired.
    private static func warnIfExpired(
        _ credentials: LinkCredentials,
        _ files: LinkCredentials.CertificateFiles,
        _ logger: Logger
    ) {
        guard let expiry = credentials.expirySeconds, expiry <= Int(Date().timeIntervalSince1970) else { return }
        logger.warning(
            """
            the certificate in \(files.certificate) has expired; other nodes will refuse links with this node; renew \
            it
            """
        )
    }
}
