/// The means by which a site restricts its clients.
///
/// A node stores the restrictions that it knows of, and announces them to its cluster. A node that lacks one of them,
/// because its settings are incomplete, then refuses the clients that the restriction would have stopped. It forgets
/// them when each of its listeners has an anonymous policy, which is how an operator opens a site on purpose.
package struct Restrictions: OptionSet, Sendable {
    /// Clients are authenticated, by any method.
    package static let logins: Restrictions = Restrictions(rawValue: 1)
    /// An ACL file or an authorizer limits the topics.
    package static let acl: Restrictions = Restrictions(rawValue: 2)

    static let settingName: String = "restrictions"

    package let rawValue: UInt8

    package init(rawValue: UInt8) {
        self.rawValue = rawValue
    }

    /// Parses the stored and announced form. Malformed text has no restrictions.
    package init(text: String) {
        self = Restrictions(rawValue: UInt8(text) ?? 0).intersection([.logins, .acl])
    }

    /// The restrictions of a broker's own settings.
    package init(_ configuration: BrokerConfiguration) {
        let (access, files): (AccessConfiguration, ListenerAccess) = (
            configuration.access, ListenerAccess(configuration)
        )
        let requiresCertificates: Bool = configuration.listeners.contains { $0.tls?.clientCertificates == .required }
        self = []
        if access.authenticates || requiresCertificates || !files.passwordPaths.isEmpty { self.insert(.logins) }
        if access.authorizer != nil || !files.aclPaths.isEmpty { self.insert(.acl) }
    }

    package var text: String { String(self.rawValue) }

    var setting: Stored.Setting { Stored.Setting(name: Self.settingName, value: self.text) }
}
