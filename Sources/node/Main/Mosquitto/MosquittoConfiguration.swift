/// The lines of a mosquitto configuration, grouped by broker, listener and bridge.
struct MosquittoConfiguration {
    /// The lines of the broker, of one listener or of one bridge.
    struct Section {
        var lines: [MosquittoLine] = []

        /// The last line with this option, which overrides earlier ones.
        subscript(option: String) -> MosquittoLine? { self.lines.last { $0.option == option } }

        func all(_ option: String) -> [MosquittoLine] { self.lines.filter { $0.option == option } }

        func isOn(_ option: String) -> Bool { self[option]?.isOn == true }

        var usesAccessPlugin: Bool { self.lines.contains(where: \.usesAccessPlugin) }
    }

    private(set) var broker = Section()
    /// The listeners' sections. Each begins with the broker's lines, because some of those apply to all listeners.
    private(set) var listeners: [Section] = []
    /// The bridges' sections. Each begins with its `connection` line.
    private(set) var bridges: [Section] = []
    /// Whether no line opens a listener, in which case mosquitto accepts only local clients.
    let isLocalOnly: Bool
    /// Nil if no listener uses a plugin that can be converted.
    private(set) var accessPlugin: MosquittoAccessPlugin?
    /// Lines that have no counterpart, with the reason.
    private(set) var notes: [(line: MosquittoLine, text: String)] = []

    init(_ lines: [MosquittoLine]) {
        // The first section is the default listener, to which each file's lines apply until a `listener` line.
        var listeners = [Section()]
        var current: [String: Int] = [:]
        var currentBridge: [String: Int] = [:]
        var lines: [MosquittoLine] = lines
        let plugin: MosquittoAccessPlugin? = MosquittoAccessPlugin.extract(from: &lines, notes: &self.notes)
        for var line in MosquittoFilePlugins.rewrite(lines) {
            let option = MosquittoOption(MosquittoOption.renamed[line.option] ?? line.option)
            let (ownScope, note) = Self.classify(line, option)
            if let note, !line.usesAccessPlugin { self.notes.append((line, note)) }
            // Even a `connection` line without a name ends the previous bridge, so that the following topics are not
            // added to that bridge.
            if line.option == "connection" { currentBridge[line.path] = nil }
            guard let scope: MosquittoOption.Scope = line.pluginScope ?? ownScope else { continue }
            line.option = MosquittoOption.renamed[line.option] ?? line.option
            if line.option == "listener" {
                current[line.path] = listeners.count
                listeners.append(Section())
            }
            if line.option == "connection" {
                currentBridge[line.path] = self.bridges.count
                self.bridges.append(Section())
            }
            if scope == .bridge {
                if let index: Int = currentBridge[line.path] {
                    self.bridges[index].lines.append(line)
                } else {
                    self.notes.append((line, "ignored: it does not follow a connection line"))
                }
            } else if scope == .broker || scope == .security && !self.broker.isOn("per_listener_settings") {
                self.broker.lines.append(line)
            } else {
                let isOfDefault = line.option == "port" || line.option == "bind_address"
                listeners[isOfDefault ? 0 : current[line.path] ?? 0].lines.append(line)
            }
        }
        let hasDefault = listeners[0].lines.contains(where: Self.opensDefaultListener)
        self.isLocalOnly = !hasDefault && listeners.count == 1
        if !hasDefault, !self.isLocalOnly {
            self.notes += listeners.removeFirst().lines.map { ($0, "ignored: it does not follow a listener line") }
        }
        self.listeners = listeners.map { [broker] in Section(lines: broker.lines + $0.lines) }
        if self.listeners.contains(where: \.usesAccessPlugin) {
            self.accessPlugin = plugin
        } else if let plugin {
            self.notes.append((plugin.line, "ignored: no listener uses this plugin"))
        }
    }

    /// For each file that a listener uses through this option, the first line that names it.
    func distinctFiles(_ option: String) -> [MosquittoLine] {
        var seen: Set<String> = []
        return self.listeners.compactMap { $0[option] }.filter { seen.insert($0.value).inserted }
    }

    /// - Returns: the line's scope, or nil if the line is ignored, and a note for the operator.
    private static func classify(_ line: MosquittoLine, _ option: MosquittoOption?) -> (MosquittoOption.Scope?, String?)
    {
        guard let option else { return (nil, "not an option of mosquitto 2.1; check the spelling") }
        guard !line.value.isEmpty else { return (nil, "ignored: the value is missing") }
        return switch option {
        case .translated(_, .toggle) where line.isOn == nil: (nil, "ignored: the value must be true or false")
        case .translated(_, .number) where Int(line.word) == nil: (nil, "ignored: the value must be a number")
        case .translated(let scope, _): (scope, nil)
        case .dropped(let advice): (nil, advice)
        case .droppedIfOn(let advice): (nil, line.isOn == false ? "not needed: Dunlin always behaves this way" : advice)
        case .guarding(let scope, let advice): (scope, advice)
        case .detail(let feature): (nil, "ignored: \(feature) options are not supported")
        }
    }

    /// mosquitto opens port 1883 on all addresses if some option differs from its default before the first `listener`.
    private static func opensDefaultListener(_ line: MosquittoLine) -> Bool {
        switch line.option {
        case "port", "bind_address", "socket_domain", "mount_point", "password_file", "plugin": true
        case "certfile", "keyfile", "cafile", "capath", "crlfile", "psk_hint": true
        case "require_certificate", "use_identity_as_username", "use_subject_as_username", "use_username_as_clientid":
            line.isOn == true
        case "allow_zero_length_clientid": line.isOn == false
        case "max_connections": line.word != "-1"
        case "max_qos": line.word != "2"
        case "protocol": line.word != "mqtt"
        default: false
        }
    }
}
