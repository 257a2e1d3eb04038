/// A listener of mosquitto in the form of an item of `listeners:`.
struct TranslatedListener {
    private(set) var settings: TranslatedSettings
    /// Why it is written as a comment: it would not work, or be open to clients that mosquitto keeps out. Empty if it is not.
    private(set) var obstacles: [String] = []
    private let section: MosquittoConfiguration.Section

    /// - Parameter files: the lines with the password file and the rules that the node gets.
    init(
        _ section: MosquittoConfiguration.Section,
        isLocalOnly: Bool,
        files: [MosquittoLine],
        _ catalogue: SettingCatalogue
    ) {
        self.settings = TranslatedSettings(catalogue)
        self.section = section
        self.translateTransport()
        self.translateAddress(isLocalOnly: isLocalOnly)
        self.translateAccess(isLocalOnly: isLocalOnly, files: files)
        self.translateTLS()
        self.translateClients()
        for line in section.lines {
            if case .guarding? = MosquittoOption(line.option) {
                self.obstacles.append("\(line.option) is not supported")
            }
        }
        if self.settings.hasGap { self.obstacles.append("one of its values is not valid in Dunlin") }
    }

    private var isSecure: Bool { self.section["certfile"] != nil && self.section["keyfile"] != nil }

    /// The line by which a client's certificate gives its user name.
    private var naming: MosquittoLine? {
        ["use_identity_as_username", "use_subject_as_username"].compactMap { self.section[$0] }.first {
            $0.isOn == true
        }
    }

    var authenticates: Bool { self.section["password_file"] != nil || self.naming != nil }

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
                self.obstacles.append("the protocol \(kind) is not supported; the HTTP API is on console-port")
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
        let domain = self.section["socket_domain"]
        if let host = place ?? self.section["bind_address"]?.word {
            // A listener has one address, and clients that try ::1 first go on to this one.
            let loopback = domain?.word == "ipv6" ? "::1" : "127.0.0.1"
            self.settings.set("bind", from: listener ?? self.section["bind_address"]) { _ in
                host == "localhost" ? loopback : host
            }
        } else if isLocalOnly {
            self.settings.set(
                "bind",
                "127.0.0.1",
                because: "without a listener, mosquitto 2 accepts only local connections"
            )
        } else if domain?.word == "ipv6" {
            self.obstacles.append("socket_domain ipv6 requires an IPv6 address in bind; otherwise IPv4 is accepted too")
        } else {
            self.settings.set("bind", from: domain) { _ in "0.0.0.0" }
        }
    }

    private mutating func translateAccess(isLocalOnly: Bool, files: [MosquittoLine]) {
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
        let name = (self.section["listener"] ?? self.section["port"])?.words.joined(separator: " ") ?? "1883"
        for file in files where self.section[file.option]?.value != file.value {
            if let own = self.section[file.option] {
                self.settings.note(
                    own,
                    "all listeners share one file; merge this file into \(file.value)"
                )
                self.obstacles.append("it uses a different \(file.option)")
            } else if file.option == "acl_file" {
                self.settings.note(file, "this ACL also applies to listener \(name); add rules for its clients")
            } else if self.naming == nil {
                self.settings.note(
                    file,
                    "clients of listener \(name) that send a user name must now also send a valid password"
                )
            }
        }
    }

    private mutating func translateTLS() {
        let asksForCertificates = self.section.isOn("require_certificate")
        if self.naming != nil, !asksForCertificates {
            self.obstacles.append("user names from certificates need require_certificate")
        }
        let clientOptions = [
            "cafile", "capath", "crlfile", "require_certificate", "use_identity_as_username", "use_subject_as_username",
        ]
        guard self.isSecure else {
            for option in clientOptions + ["certfile", "keyfile", "tls_version"] {
                self.settings.note(self.section[option], "ignored unless both certfile and keyfile are set")
            }
            if asksForCertificates || self.section["certfile"] != nil || self.section["keyfile"] != nil {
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
        // OpenSSL completes the chain that it sends from this file, and many installations rely on that.
        self.settings.note(
            self.section["cafile"],
            """
            if this file contains intermediate CA certificates for the server, append them to tls-cert (certbot: \
            fullchain.pem)
            """
        )
        guard asksForCertificates else {
            for option in clientOptions.dropFirst() {
                self.settings.note(self.section[option], "not needed: client certificates are not requested")
            }
            return
        }
        self.settings.set("tls-client-certificates", from: self.section["require_certificate"]) { _ in "required" }
        self.settings.set("tls-ca", from: self.section["cafile"], \.value)
        self.settings.note(
            self.section["capath"],
            "concatenate the directory's certificates into one file and set tls-ca to that file"
        )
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
