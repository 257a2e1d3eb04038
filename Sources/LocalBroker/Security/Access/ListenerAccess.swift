extension BrokerConfiguration.Listener {
    /// The password file or ACL file that applies to a listener's clients.
    public enum AccessFile: Sendable, Hashable {
        /// The file in `BrokerConfiguration.access`, if there is one.
        case inherited
        /// No file, even if `BrokerConfiguration.access` has one.
        case off
        /// This file instead of the one in `BrokerConfiguration.access`.
        case path(String)

        /// The effective path, given the path in `BrokerConfiguration.access`.
        package func resolved(_ brokerWide: String?) -> String? {
            switch self {
            case .inherited: return brokerWide
            case .off: return nil
            case .path(let path): return path
            }
        }
    }
}

typealias AccessFile = BrokerConfiguration.Listener.AccessFile

/// The password and ACL files of a broker and all its listeners.
struct ListenerAccess: Sendable {
    /// The files to load. Each appears once, even if several listeners share it.
    let passwordPaths: [String]
    let aclPaths: [String]
    /// The distinct ACLs that may apply to a client whose listener is not known. Never empty.
    let possibleACLs: [AccessFile]
    /// The ACL of each listener by name; `off` if listeners with different ACLs share the name.
    let aclsByName: [String: AccessFile]

    init(_ configuration: BrokerConfiguration) {
        let access: AccessConfiguration = configuration.access
        let acls: [AccessFile] = configuration.listeners.map { $0.aclFile }
        self.passwordPaths = Self.paths(configuration.listeners.map { $0.passwordFile }, access.passwordFile)
        self.aclPaths = Self.paths(acls, access.aclFile)
        self.possibleACLs = acls.isEmpty ? [AccessFile.inherited] : Array(Set(acls))
        var byName: [String: AccessFile] = [:]
        for listener in configuration.listeners {
            let earlier: AccessFile = byName[listener.name] ?? listener.aclFile
            byName[listener.name] = earlier == listener.aclFile ? earlier : AccessFile.off
        }
        self.aclsByName = byName
    }

    private static func paths(_ files: [AccessFile], _ brokerWide: String?) -> [String] {
        let paths: [String] = (files + [AccessFile.inherited]).compactMap { $0.resolved(brokerWide) }
        return Set(paths).sorted()
    }
}

extension BrokerConfiguration {
    /// Gives an in-process listener the files of the first listener with a password file or, failing that, an ACL.
    /// The broker-wide files alone could grant more than any configured listener does.
    func withListenerAccess(_ inProcess: Listener) -> Listener {
        let withPasswords: Listener? = self.listeners.first {
            $0.passwordFile.resolved(self.access.passwordFile) != nil
        }
        let withACL: Listener? = self.listeners.first { $0.aclFile.resolved(self.access.aclFile) != nil }
        guard let model: Listener = withPasswords ?? withACL else { return inProcess }
        var listener: Listener = inProcess
        listener.passwordFile = model.passwordFile
        listener.aclFile = model.aclFile
        return listener
    }
}
