import Support

/// A mosquitto listener, converted to an item of `listeners:`.
struct TranslatedListener {
    private(set) var settings: TranslatedSettings
    /// Why the listener is commented out: it would not work, or would admit clients that mosquitto refuses. Empty if it
    /// is enabled.
    private(set) var obstacles: [String] = []
    private let section: MosquittoConfiguration.Section

    /// - Parameter files: the lines that name the node-wide password file and ACL file.
    init(
        _ section: MosquittoConfiguration.Section,
        isLocalOnly: Bool,
        files: [MosquittoLine],
        plugin: MosquittoAccessPlugin?,
        _ catalogue: SettingCatalogue
    ) {
        self.settings = TranslatedSettings(catalogue)
        self.section = section
        self.translateTransport()
        self.translateAddress(isLocalOnly: isLocalOnly)
        self.translateAccess(isLocalOnly: isLocalOnly, files: files, plugin: plugin)
        self.translateTLS()
        self.translateClients()
        var seen: Set<String> = []
        for line in section.lines where !line.usesAccessPlugin && seen.insert(line.option).inserted {
            if case .guarding? = MosquittoOption(line.option) {
                self.obstacles.append("\(line.option) is not supported")
            }
        }
        if self.settings.hasGap { self.obstacles.append("one of its values is not valid in Dunlin") }
    }

    private var isSecure: Bool { self.section["certfile"] != nil && self.section["keyfile"] != nil }

    /// The line that takes the user name from the client's certificate.
    private var naming: MosquittoLine? {
        ["use_identity_as_username", "use_subject_as_username"].compactMap { self.section[$0] }.first {
            $0.isOn == true
        }
    }

    var authenticates: Bool {
        self.section["password_file"] != nil || self.naming != nil || self.section.usesAccessPlugin
    }
    var aclPath: String? { self.section["acl_file"]?.value }

    private mutating func translateTransport() {
        let kind = self.section["protocol"]?.word ?? "mqtt"
        let transport = (kind == "websockets" ? "ws" : "mqtt") + (self.isSecure ? "s" : "")
        self.settings.set("transport", transport, because: self.section["protocol"]?.option)
        let origins = self.section.all("websockets_origin")
        if kind == "websockets" {
            self.settings.note(
                self.section["protocol"],
                "clients must use the path / or /mqtt; set ws-path for another path"
            )
            if let line = origins.first { self.settings.set("ws-origin", origins.map(\.word), from: line) }
        } else {
            self.settings.note(origins.first, "ignored: this is not a WebSocket listener")
            if kind != "mqtt" {
                self.obstacles.append("the protocol \(kind.logged) is not supported; the HTTP API is on console-port")
            }
        }
        self.settings.set("proxy-protocol", from: self.section["enable_proxy_protocol"]) { _ in "true" }
    }

    private mutating func translateAddress(isLocalOnly: Bool) {
        let listener = self.section["listener"]
        let place = listener?.words.dropFirst().first
        if listener?.word == "0" { return self.settings.set("socket", from: listener) { _ in place ?? "" } }
        if let line = listener ?? self.section["port"] {
            self.settings.set("port", from: line, \.word)
        } else {
            self.settings.set("port", "1883")
        }
        let domain: MosquittoLine? = self.section["socket_domain"]
        let host: String? = place ?? self.section["bind_address"]?.word
        let versions: [String: ListenerIPVersion] = ["ipv4": .v4, "ipv6": .v6]
        // mosquitto's IPv6 sockets never accept IPv4 clients, even on the address "::".
        let version: ListenerIPVersion? =
            host.flatMap { ListenerIPVersion.ofAddress($0) } ?? versions[domain?.word ?? ""]
        let interface: MosquittoLine? = self.section["bind_interface"]
        if isLocalOnly {
            self.settings.note(interface, "ignored: it does not follow a listener line")
            return self.settings.set(
                "bind",
                "localhost",
                because: "without a listener, mosquitto 2 accepts only local connections"
            )
        }
        if let domain, versions[domain.word] == nil { self.obstacles.append("socket_domain must be ipv4 or ipv6") }
        let named: String? = interface?.word ?? host
        guard let bind: String = named ?? version?.wildcard else { return }
        let hostLine: MosquittoLine? = host == nil ? domain : listener ?? self.section["bind_address"]
        self.settings.set("bind", from: interface ?? hostLine) { _ in bind }
        if let version, bind == "::" || ListenerIPVersion.ofAddress(bind) == nil {
            self.settings.set("ip-version", from: domain ?? hostLine) { _ in version.rawValue }
        }
    }

    private mutating func translateAccess(isLocalOnly: Bool, files: [MosquittoLine], plugin: MosquittoAccessPlugin?) {
        let line = self.section["listener_allow_anonymous"] ?? self.section["allow_anonymous"]
        let isOpen = line?.isOn ?? (isLocalOnly && !self.authenticates)
        self.settings.set(
            "anonymous",
            isOpen ? "everyone" : "nobody",
            because: line?.option ?? "the default of mosquitto 2"
        )
        if !isOpen, !self.authenticates {
            self.obstacles.append(
                "it has no password file and refuses anonymous clients; set password-file or anonymous"
            )
        }
        for file in files { self.translateFile(nodeWide: file) }
        if let plugin { self.checkAccess(with: plugin, isOpen: isOpen) }
    }

    /// Disables a listener on which the conversion would widen access. A mosquitto plugin checks the topics of all
    /// clients on its own listeners. Dunlin's equivalent applies to all listeners, but does not restrict clients that
    /// are authenticated in another way.
    private mutating func checkAccess(with plugin: MosquittoAccessPlugin, isOpen: Bool) {
        guard self.section.usesAccessPlugin else {
            guard isOpen, self.aclPath == nil else {
                return self.obstacles.append("it does not use the plugin, but would accept the plugin's users")
            }
            let permissions: String =
                plugin.usersFile == nil ? "" : ", and anonymous clients get only the role 'anonymous'"
            return self.settings.note(
                self.section["listener"] ?? plugin.line,
                "credentials are now checked on listeners without the plugin too\(permissions)"
            )
        }
        if self.section["password_file"] != nil {
            self.obstacles.append("the plugin's topic rules would not apply to the users in password_file")
        }
        if self.naming != nil {
            self.obstacles.append("the plugin's topic rules would not apply to every user named by a certificate")
        }
        if plugin.kind == .dynamicSecurity, self.aclPath != nil {
            self.obstacles.append("acl_file and the imported roles together may allow more than mosquitto does")
        }
        if plugin.kind == .goAuth, isOpen {
            self.obstacles.append(
                "the HTTP service would not be asked about anonymous clients; set anonymous to nobody"
            )
        }
    }

    /// Overrides the node's password file or ACL file if this listener has another one, or none.
    private mutating func translateFile(nodeWide: MosquittoLine) {
        let key: String = nodeWide.option == "acl_file" ? "acl-file" : "password-file"
        let lines: [MosquittoLine] = self.section.all(nodeWide.option)
        guard let own: MosquittoLine = lines.last else {
            return self.settings.set(key, "off", because: "this listener has no \(nodeWide.option)")
        }
        if lines.contains(where: { $0.pluginScope != nil }), lines.contains(where: { $0.value != own.value }) {
            self.obstacles.append("plugins give it more than one \(own.option); merge the files and set \(key)")
        }
        guard own.value != nodeWide.value else { return }
        // A file that is named "off" must not be taken for the keyword.
        let isKeyword: Bool = ListenerFile.keywords.contains(own.value.lowercased())
        self.settings.set(key, [isKeyword ? "./\(own.value)" : own.value], from: own)
    }

    private mutating func translateTLS() {
        let requiresCertificates = self.section.isOn("require_certificate")
        if self.naming != nil, !requiresCertificates {
            self.obstacles.append("user names from certificates need require_certificate")
        }
        let clientOptions = [
            "cafile", "capath", "crlfile", "require_certificate", "use_identity_as_username", "use_subject_as_username",
        ]
        guard self.isSecure else {
            for option in clientOptions + ["certfile", "keyfile", "tls_version"] {
                self.settings.note(self.section[option], "ignored unless both certfile and keyfile are set")
            }
            if requiresCertificates || self.section["certfile"] != nil || self.section["keyfile"] != nil {
                self.obstacles.append("TLS requires both certfile and keyfile")
            }
            return
        }
        self.settings.set("tls-cert", from: self.section["certfile"], \.value)
        self.settings.set("tls-key", from: self.section["keyfile"], \.value)
        if let line = self.section["tls_version"] {
            self.settings.set("tls-min-version", [line.word == "tlsv1.3" ? "1.3" : "1.2"], from: line)
            if !["tlsv1.2", "tlsv1.3"].contains(line.word) {
                self.settings.note(line, "clients need TLS 1.2 or later")
            }
        }
        // `tls-ca` is set even without client certificates, because it completes the server's certificate chain.
        self.settings.set("tls-ca", from: self.section["cafile"], \.value)
        self.settings.note(
            self.section["capath"],
            "concatenate the directory's certificates into one file and set tls-ca to that file"
        )
        guard requiresCertificates else {
            for option in clientOptions.dropFirst(2) {
                self.settings.note(self.section[option], "not needed: client certificates are not requested")
            }
            return
        }
        self.settings.set("tls-client-certificates", from: self.section["require_certificate"]) { _ in "required" }
        if self.section["cafile"] == nil { self.obstacles.append("client certificates require tls-ca") }
        self.settings.set("tls-crl", from: self.section["crlfile"], \.value)
        self.settings.setToggle("tls-user-name", from: self.naming)
        if self.naming?.option == "use_subject_as_username" {
            self.settings.setToggle("tls-whole-subject", from: self.naming)
        }
    }

    private mutating func translateClients() {
        let section = self.section
        self.settings.set("max-connections", from: section["max_connections"]) { $0.limit ?? "unlimited" }
        self.settings.set("mount-point", from: section["mount_point"], \.value)
        self.settings.set("max-qos", from: section["max_qos"], \.word)
        self.settings.setToggle("empty-client-id", from: section["allow_zero_length_clientid"])
        self.settings.set(
            "client-id-prefix",
            from: section["listener_auto_id_prefix"] ?? section["auto_id_prefix"],
            \.value
        )
        self.settings.setToggle("user-name-as-client-id", from: section["use_username_as_clientid"])
        guard let line = section["accept_protocol_versions"] else { return }
        let levels = line.words.flatMap { $0.split(separator: ",") }.map(String.init)
        self.settings.set("protocol-version", levels.map { ["3": "3.1", "4": "3.1.1"][$0] ?? $0 }, from: line)
    }
}
