extension Broker {
    /// Computes the digests of the password and ACL files. That takes time proportional to the size of the files, so do
    /// not call this method on an event loop.
    package func accessFileReport() -> AccessFileReport {
        let access: AccessControl = self.shared.access
        let files: (passwords: [String: PasswordTable], rules: [String: ACLFile]) = access.files
        var computed: [[String?]: AccessFileDigests] = [:]
        func digests(_ passwords: AccessFile, _ acl: AccessFile) -> AccessFileDigests {
            let passwordPath: String? = passwords.resolved(access.configuration.passwordFile)
            let aclPath: String? = acl.resolved(access.configuration.aclFile)
            if let known: AccessFileDigests = computed[[passwordPath, aclPath]] { return known }
            let result = AccessFileDigests(
                passwords: passwordPath.flatMap { files.passwords[$0] },
                rules: aclPath.flatMap { files.rules[$0] }
            )
            computed[[passwordPath, aclPath]] = result
            return result
        }
        var report = AccessFileReport(brokerWide: digests(.inherited, .inherited), listeners: [:])
        for listener in self.shared.configuration.listeners {
            report.listeners[listener.name] = digests(listener.passwordFile, listener.aclFile)
        }
        return report
    }

    /// The next digests of verified passwords to announce to a peer. Advances the position.
    package func verifiedPasswords(after serial: inout UInt64, countMax: Int) -> [UInt128] {
        self.shared.access.verifiedPasswords.page(after: &serial, countMax: countMax)
    }

    package func noteVerifiedPasswords(_ digests: [UInt128]) {
        self.shared.access.verifiedPasswords.insert(fromPeer: digests)
    }

    package var authenticationOutages: [String: String] { self.shared.access.configuration.service?.outages ?? [:] }
}
