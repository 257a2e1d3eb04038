import DunlinHTTPAccess
import Support

/// The node settings that replace the plugin.
extension MosquittoAccessPlugin {
    private static let timeoutSecondsMax: Int = 9
    private static let goAuthOptions: Set<String> = [
        "backends", "http_host", "http_port", "http_getuser_uri", "http_aclcheck_uri", "http_superuser_uri",
        "http_with_tls", "http_verify_peer", "http_response_mode", "http_params_mode", "http_method", "http_timeout",
        "cache", "acl_cache_seconds", "auth_cache_seconds", "disable_superuser",
    ]

    /// The command that completes the migration once the node runs.
    var importCommand: String? {
        guard let path: String = self.usersFile?.value else { return nil }
        let isPlain: Bool = path.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "/._-".contains($0)) }
        return "\(ProgramName.current) user import " + (isPlain ? path : "'\(path.replacing("'", with: "'\\''"))'")
    }

    /// Whether the node accepts all of the plugin's URLs. An invalid one cannot simply be omitted, because without the
    /// ACL URL every topic would be allowed.
    var hasValidURLs: Bool {
        ["http_getuser_uri", "http_aclcheck_uri", "http_superuser_uri"].compactMap { self.options[$0] }.allSatisfy {
            (try? HTTPURL(self.url($0)))?.mayBeReached(under: .privateAddresses) == true
        }
    }

    func translate(into node: inout TranslatedSettings) {
        if self.usersFile != nil {
            node.set("users", ["true"], from: self.line)
            if !node.has("data") { node.set("data", "/var/lib/dunlin", because: "required for storing users") }
        }
        switch self.kind {
        case .dynamicSecurity:
            node.note(
                self.line,
                """
                mosquitto_ctrl and $CONTROL topics are not supported; use \(ProgramName.current) user and \
                \(ProgramName.current) role
                """
            )
        case .goAuth:
            self.translateService(into: &node)
            node.note(self.usersFile, "grant these users roles: the HTTP service is not asked about their topics")
        }
        for (name, line) in self.options where line != self.usersFile && !Self.goAuthOptions.contains(name) {
            node.note(line, Self.advice(on: name))
        }
    }

    private func translateService(into node: inout TranslatedSettings) {
        node.set("auth-url", from: self.options["http_getuser_uri"], self.url)
        node.set("auth-acl-url", from: self.options["http_aclcheck_uri"], self.url)
        if self.options["disable_superuser"]?.word != "true" {
            node.set("auth-superuser-url", from: self.options["http_superuser_uri"], self.url)
        }
        let mode: MosquittoLine = self.options["http_response_mode"] ?? self.line
        node.set("auth-format", [["json": "go-auth-json", "text": "go-auth-text"][mode.word] ?? "go-auth"], from: mode)
        if let line: MosquittoLine = self.options["http_timeout"] {
            let seconds: Int = min(line.limit.flatMap { Int($0) } ?? .max, Self.timeoutSecondsMax)
            node.set("auth-timeout", ["\(seconds)"], from: line)
            if "\(seconds)" != line.word { node.note(line, "the timeout is limited to \(seconds) seconds") }
        }
        if let cache: MosquittoLine = self.options["cache"], cache.word == "true" {
            let seconds: MosquittoLine? = self.options["acl_cache_seconds"]
            node.set("auth-cache", [seconds?.word ?? "30"], from: seconds ?? cache)
            let logins: MosquittoLine? = self.options["auth_cache_seconds"]
            node.set("auth-login-cache", [logins?.word ?? "30"], from: logins ?? cache)
        } else {
            node.set("auth-cache", "0", because: "the plugin's cache is off; caching makes publishing much faster")
        }
        node.note(
            self.options["http_aclcheck_uri"],
            """
            Dunlin asks when a client subscribes, never per delivery; the service must refuse a filter unless the \
            client may read every topic that it matches
            """
        )
        if self.isEncrypted, self.options["http_verify_peer"]?.word != "true" {
            node.note(self.options["http_with_tls"], "the certificate is always verified; set auth-tls-ca if needed")
        }
        if self.backends.contains(where: { $0 != "http" && $0 != "files" }) {
            node.note(
                self.options["backends"],
                "only http and files are converted; other backends' users cannot log in"
            )
        }
    }

    private var isEncrypted: Bool { self.options["http_with_tls"]?.word == "true" }

    private func url(_ path: MosquittoLine) -> String {
        let host: String = self.options["http_host"]?.word ?? ""
        let port: String = self.options["http_port"]?.word ?? ""
        return "\(self.isEncrypted ? "https" : "http")://\(host):\(port)\(path.word)"
    }

    private static func advice(on option: String) -> String {
        switch option {
        case "files_acl_path", "acl_path": "not converted; recreate its rules with \(ProgramName.current) role set"
        case "http_user_agent": "not converted; set request headers with auth-header-file"
        default: "ignored: this plugin option has no equivalent"
        }
    }
}
