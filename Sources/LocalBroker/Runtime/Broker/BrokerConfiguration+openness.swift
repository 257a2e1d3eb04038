extension BrokerConfiguration {
    /// Whether every user of this host can connect without credentials, and no topic is restricted. Only then may
    /// the web console publish for users who have not logged in.
    var isOpenToLocalUsers: Bool {
        guard self.access.aclFile == nil, self.access.authorizer == nil else { return false }
        guard !self.access.usesDirectory, self.access.service == nil else { return false }
        // An authenticator is asked first, and may refuse or restrict anonymous clients whatever the listener allows.
        guard self.access.authenticator == nil else { return false }
        for listener in self.listeners {
            guard listener.mountPoint == nil else { return false }
            if case .path = listener.passwordFile { return false }
            if case .path = listener.aclFile { return false }
        }
        return self.listeners.contains { self.admitsLocalUsers($0) }
    }

    /// Whether some clients log in while others may connect anonymously.
    var mixesAnonymousClientsAndUsers: Bool {
        if let promotion = self.promotion { return promotion.mixesAnonymousClientsAndUsers }
        let hasLogins: Bool = self.listeners.contains {
            self.access.checksCredentials(with: $0.passwordFile)
                || $0.tls.map { $0.clientCertificates != .none } == true
        }
        // An authenticator may admit anonymous clients whatever the listener allows.
        return self.access.authenticator != nil
            || hasLogins && self.listeners.contains { $0.anonymous ?? .nobody != .nobody }
    }

    fileprivate var isExplicitlyOpen: Bool {
        self.listeners.contains { $0.anonymous != nil && self.admitsLocalUsers($0) }
    }

    private func admitsLocalUsers(_ listener: Listener) -> Bool {
        // File permissions decide who can use a Unix socket.
        guard listener.socketPath == nil, listener.tls?.clientCertificates != .required else { return false }
        // A listener that uses the user name as the client identifier requires a user name, which is then
        // authenticated.
        if listener.usesUserNameAsClientID, self.access.authenticates { return false }
        if let policy = listener.anonymous { return policy != .nobody }
        let requiresCertificates: Bool = self.listeners.contains { $0.tls?.clientCertificates == .required }
        return !self.access.authenticates && !requiresCertificates
    }
}

extension Broker {
    /// See `BrokerConfiguration.isOpenToLocalUsers`.
    package var isOpenToLocalUsers: Bool {
        guard self.shared.configuration.isOpenToLocalUsers else { return false }
        return self.shared.access.refusalOfOpenAccess == nil || self.shared.configuration.isExplicitlyOpen
    }

    package var authenticatesClients: Bool { Restrictions(self.shared.configuration).contains(.logins) }
}
