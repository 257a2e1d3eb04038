/// The dynamic security plugin or mosquitto-go-auth, with its options.
///
/// Dunlin's equivalents of these plugins apply to a whole node, so only one configuration of one plugin is converted.
struct MosquittoAccessPlugin {
    enum Kind {
        case dynamicSecurity, goAuth
    }

    let kind: Kind
    /// The line that loads the plugin.
    let line: MosquittoLine
    /// The last line for each option, by its name without the prefix.
    let options: [String: MosquittoLine]
    /// The indices of the lines that load, configure or use the plugin.
    private let indices: [Int]

    private init?(_ plugin: MosquittoPlugin, in lines: [MosquittoLine]) {
        let name: Substring = plugin.fileName
        guard name.hasPrefix("mosquitto_dynamic_security.") || name.contains("go-auth") else { return nil }
        self.kind = name.contains("go-auth") ? .goAuth : .dynamicSecurity
        self.line = plugin.line
        self.options = Dictionary(plugin.options.map { ($0.name, lines[$0.index]) }) { _, later in later }
        self.indices = plugin.indices + plugin.options.map(\.index)
    }

    /// The backends of mosquitto-go-auth.
    var backends: [String] {
        (self.options["backends"]?.value ?? "").split(whereSeparator: { $0 == "," || $0 == " " }).map(String.init)
    }

    /// The line that names the file for `node user import`.
    var usersFile: MosquittoLine? {
        if self.kind == .dynamicSecurity { return self.options["config_file"] }
        guard self.backends.contains("files") else { return nil }
        return self.options["files_password_path"] ?? self.options["password_path"]
    }

    /// Why the plugin cannot be converted.
    private var problem: String? {
        guard self.kind == .goAuth else { return self.usersFile == nil ? "plugin_opt_config_file is missing" : nil }
        guard self.backends.contains("http") else { return "auth_opt_backends does not include http" }
        for name in ["http_host", "http_port", "http_getuser_uri", "http_aclcheck_uri"] where self.options[name] == nil
        {
            return "auth_opt_\(name) is missing"
        }
        if self.options["http_params_mode"]?.word == "form" || (self.options["http_method"]?.word ?? "POST") != "POST" {
            return "Dunlin sends only POST requests with JSON"
        }
        for name in ["check_prefix", "use_clientid_as_username"] where self.options[name]?.word == "true" {
            return "auth_opt_\(name) is not supported"
        }
        for name in ["http_register", "files_register"] where self.options[name] != nil {
            return "auth_opt_\(name) is not supported"
        }
        return self.hasValidURLs ? nil : "a URL is invalid, or uses plain HTTP with a public address"
    }

    /// Finds the plugin to convert, marks the lines that apply it to listeners, and removes its other lines.
    ///
    /// Other plugins keep their lines, which disable the listeners that use them.
    static func extract(
        from lines: inout [MosquittoLine],
        notes: inout [(line: MosquittoLine, text: String)]
    ) -> MosquittoAccessPlugin? {
        var chosen: MosquittoAccessPlugin?
        var consumed: Set<Int> = []
        for plugin in MosquittoPlugin.all(in: lines).compactMap({ Self($0, in: lines) }) {
            let first: MosquittoAccessPlugin = chosen ?? plugin
            let isSame: Bool =
                first.kind == plugin.kind && first.options.mapValues(\.value) == plugin.options.mapValues(\.value)
            if let problem: String = plugin.problem ?? (isSame ? nil : "only one plugin configuration can apply") {
                notes.append((plugin.line, "not converted: \(problem)"))
                continue
            }
            chosen = first
            for index in plugin.indices {
                lines[index].pluginScope = MosquittoPlugin.scopes[lines[index].option]
                lines[index].usesAccessPlugin = true
                if lines[index].pluginScope == nil { consumed.insert(index) }
            }
        }
        lines = lines.enumerated().filter { !consumed.contains($0.offset) }.map(\.element)
        return chosen
    }
}
