import ArgumentParser
import Support

/// The options of `init` for the certificates that the site's CA issues.
struct CertificateOptions: ParsableArguments {
    @Option(help: ArgumentHelp("Further name or address for the certificates. Repeatable.", valueName: "name"))
    var dnsName: [String] = []

    @Option(help: ArgumentHelp("Validity of the hosts' certificates. (default: unlimited)", valueName: "days"))
    var certificateDays: Int?

    @Option(
        help: ArgumentHelp(
            "Type of the CA's and the hosts' keys. Some older devices support only rsa. (default: ecdsa)",
            valueName: "type"
        )
    )
    var keyType: SiteKey.Kind?

    var isAnyGiven: Bool { !self.dnsName.isEmpty || self.certificateDays != nil || self.keyType != nil }

    func validate() throws {
        if let wrong = self.dnsName.first(where: { SiteCA.Scope.names([$0]).isEmpty }) {
            throw ValidationError("'\(wrong.escaped)' is not a DNS name such as mqtt.example.org")
        }
        guard (2...36_500).contains(self.certificateDays ?? 2) else {
            throw ValidationError("--certificate-days must be from 2 to 36500")
        }
    }
}
