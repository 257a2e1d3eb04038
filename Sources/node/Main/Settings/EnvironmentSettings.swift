import DunlinFiles

/// Settings from environment variables: `DUNLIN_MQTT_PORT` is `mqtt-port`.
enum EnvironmentSettings {
    private static let prefix = "DUNLIN_"

    /// The variable's name for a setting.
    static func variable(_ key: String) -> String {
        Self.prefix + key.uppercased().map { $0 == "-" ? "_" : String($0) }.joined()
    }

    /// Reads the variables that begin with `DUNLIN_`. Lists are separated by commas or spaces. An empty variable counts
    /// as unset, because Compose files use an empty value to omit a variable.
    static func read(_ environment: [String: String], _ catalogue: SettingCatalogue) -> SettingLayer {
        var layer = SettingLayer()
        let keys = Dictionary(uniqueKeysWithValues: catalogue.settings.map { (Self.variable($0.key), $0.key) })
        // Sorted, so that errors always come in the same order.
        for (variable, value) in environment.sorted(by: { $0.key < $1.key }) {
            // In environment files from Windows, some programs leave the byte order mark in the first name, and Docker
            // leaves carriage returns in the values.
            let name = (try? FileText.decode(Array(variable.utf8))) ?? variable
            guard name.hasPrefix(Self.prefix) else { continue }
            let text = value.last == "\r" ? String(value.dropLast()) : value
            guard !text.isEmpty, !Self.isServiceLink(name, text) else { continue }
            guard let key = keys[name], let setting = catalogue[key] else {
                let suggestion = name.dropFirst(Self.prefix.count).lowercased().map { $0 == "_" ? "-" : $0 }
                let hint = catalogue.nearest(to: String(suggestion)).map { "; did you mean \(Self.variable($0))?" }
                layer.problems.append("\(name): unknown setting\(hint ?? "; unset this variable")")
                continue
            }
            let values = setting.kind == .list ? Self.split(text) : [text]
            layer.add(setting, values, .variable(name))
        }
        layer.validate(catalogue)
        return layer
    }

    private static func split(_ text: String) -> [String] {
        text.split { $0 == "," || $0.isWhitespace }.map(String.init)
    }

    /// Whether Kubernetes has set the variable to describe a service of the namespace. For a service named `dunlin` or
    /// `dunlin-mqtt`, such variables look like settings, and must not prevent a start.
    private static func isServiceLink(_ name: String, _ text: String) -> Bool {
        if name == Self.variable("uplink-to") { return false }
        // A secret setting is never ignored, because the node would then start without its protection.
        if SecretSettings.keys.contains(where: { Self.variable($0) == name }) { return false }
        if ["tcp://", "udp://", "sctp://"].contains(where: text.hasPrefix) { return true }
        if name.hasSuffix("_SERVICE_HOST") || name.hasSuffix("_SERVICE_PORT") || name.contains("_SERVICE_PORT_") {
            return true
        }
        // DUNLIN_PORT_1883_TCP, which may be followed by _PROTO, _PORT or _ADDR.
        var words = name.split(separator: "_")[...]
        if let last = words.last, ["PROTO", "PORT", "ADDR"].contains(last) { words = words.dropLast() }
        guard words.count >= 4, let last = words.last, ["TCP", "UDP", "SCTP"].contains(last) else { return false }
        return words.dropLast().last.flatMap { Int($0) } != nil && words.dropLast(2).last == "PORT"
    }
}
