/// A conservative check of `requireExplicitPolicy`. (RFC 5280, section 4.2.1.11)
///
/// BoringSSL reports a violation without a certificate, which NIOSSL's verification callback treats as a fatal error.
/// BoringSSL runs its policy check last, so `ChainObserver` first refuses any chain that might fail that check.
package enum ExplicitPolicy {
    private static let certificatePolicies: String = "2.5.29.32"
    private static let anyPolicy: String = "2.5.29.32.0"
    private static let policyMappings: String = "2.5.29.33"
    private static let policyConstraints: String = "2.5.29.36"
    private static let inhibitAnyPolicy: String = "2.5.29.54"

    /// Whether no certificate requires a policy, or all of them share one that is not mapped to another.
    ///
    /// - Parameter path: the certificates below the root, from the top.
    package static func isSatisfied(by path: [PeerCertificate]) -> Bool {
        guard path.contains(where: Self.requiresPolicy) else { return true }
        // The policies common to all certificates so far; nil while any policy is allowed.
        var shared: Set<ArraySlice<UInt8>>? = nil
        var mapped: Set<ArraySlice<UInt8>> = []
        var allowsAny: Bool = true
        for certificate in path {
            let policies: [DERElement] = Self.identifiers(Self.certificatePolicies, certificate)
            let specific: [DERElement] = policies.filter { $0.objectIdentifier != Self.anyPolicy }
            if !allowsAny || specific.count == policies.count {
                let own: Set<ArraySlice<UInt8>> = Set(specific.map { $0.content })
                shared = shared?.intersection(own) ?? own
            }
            for policy in Self.identifiers(Self.policyMappings, certificate) { mapped.insert(policy.content) }
            if certificate.extensionValue(Self.inhibitAnyPolicy) != nil { allowsAny = false }
        }
        return shared?.isSubset(of: mapped) != true
    }

    private static func requiresPolicy(_ certificate: PeerCertificate) -> Bool {
        guard let value: DERElement = certificate.extensionValue(Self.policyConstraints) else { return false }
        // Field 0 is requireExplicitPolicy. It is certainly absent only if the value starts with field 1.
        return value.firstChild?.firstChild?.tag != DERElement.Tag.implicit(1)
    }

    /// The first field of each item in an extension.
    private static func identifiers(_ name: String, _ certificate: PeerCertificate) -> [DERElement] {
        let items: [DERElement] = certificate.extensionValue(name)?.firstChild?.children() ?? []
        return items.compactMap { $0.firstChild }
    }
}
