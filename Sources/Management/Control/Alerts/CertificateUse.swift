import Support

/// A certificate that a node relies on, and the alert that follows from its dates.
package struct CertificateUse: Equatable, Sendable {
    package enum User: Hashable, Sendable {
        case listener(String)
        case bridge(String)
        case authenticationService
    }

    package enum Role: Hashable, Sendable {
        /// The node presents the certificate, as its own or as part of its chain.
        case own
        case ca
    }

    private static let day: Int = 86_400

    var user: User
    var role: Role
    /// In seconds since the Unix epoch.
    var validity: ClosedRange<Int>
    var commonName: String?

    package init(_ user: User, _ role: Role, validity: ClosedRange<Int>, commonName: String? = nil) {
        self.user = user
        self.role = role
        self.validity = validity
        self.commonName = commonName
    }

    /// How long before expiry the alert begins: a sixth of the lifetime, from 14 to 90 days. Automatic renewal happens
    /// earlier, while a third of the lifetime remains, but replacing a CA by hand takes months.
    private var noticeSeconds: Int {
        let sixth: Int = (self.validity.upperBound - self.validity.lowerBound) / 6
        return min(max(sixth, 14 * Self.day), 90 * Self.day)
    }

    func alert(on node: String, at time: Int) -> Alert? {
        let remaining: Int = self.validity.upperBound - time
        guard remaining < self.noticeSeconds else { return nil }
        let (subject, owner): (String, String) =
            switch self.user {
            case .listener(let name): (name, "the \(name) listener")
            case .bridge(let name): ("bridge \(name)", "bridge \(name)")
            case .authenticationService: ("auth", "the authentication service")
            }
        let (suffix, title, advice): (String, String, String) =
            switch self.role {
            case .own:
                ("", "certificate", "Replace the certificate and key files. The node reloads them automatically.")
            case .ca:
                (
                    " CA", "CA certificate",
                    "Add its successor to the CA file, renew the certificates that it has issued, and then remove it."
                )
            }
        let name: String = self.commonName.map { " '\($0.logged)'" } ?? ""
        let state: String = remaining <= 0 ? "has expired" : "expires in \(StatusText.duration(seconds: remaining))"
        return Alert(
            .certificateExpiring,
            remaining <= 0 ? .critical : .warning,
            node: node,
            subject: subject + suffix,
            "The \(title)\(name) of \(owner) on \(node) \(state).",
            advice: advice
        )
    }
}
