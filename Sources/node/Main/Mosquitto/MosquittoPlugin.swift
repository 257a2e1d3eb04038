/// The lines of a mosquitto configuration that load, configure or use one plugin.
struct MosquittoPlugin {
    /// The lines that apply a plugin, and how far each reaches.
    static let scopes: [String: MosquittoOption.Scope] = [
        "plugin": .security, "auth_plugin": .security, "global_plugin": .broker, "plugin_use": .listener,
    ]

    /// The line that loads the plugin.
    let line: MosquittoLine
    /// The indices of the lines that load or use the plugin.
    private(set) var indices: [Int]
    /// The options that have a value, by their names without the prefix.
    private(set) var options: [(name: String, index: Int)] = []

    var fileName: Substring { self.line.words.last?.split(whereSeparator: { $0 == "/" || $0 == "\\" }).last ?? "" }

    static func all(in lines: [MosquittoLine]) -> [MosquittoPlugin] {
        var plugins: [MosquittoPlugin] = []
        var named: [String: Int] = [:]
        // Options belong to the plugin that was last loaded or used.
        var current: Int?
        for (index, line) in lines.enumerated() {
            switch line.option {
            case "plugin", "auth_plugin", "global_plugin", "plugin_load":
                if line.option == "plugin_load" { named[line.word] = plugins.count }
                current = plugins.count
                plugins.append(MosquittoPlugin(line: line, indices: [index]))
            case "plugin_use":
                current = named[line.word]
                if let current { plugins[current].indices.append(index) }
            default:
                guard let current, !line.value.isEmpty,
                    let prefix: String = ["plugin_opt_", "auth_opt_"].first(where: line.option.hasPrefix)
                else { continue }
                plugins[current].options.append((String(line.option.dropFirst(prefix.count)), index))
            }
        }
        return plugins
    }
}
