/// Rewrites the password-file and ACL-file plugins of mosquitto 2.1 as `password_file` and `acl_file` lines.
enum MosquittoFilePlugins {
    private struct Plugin {
        /// The option that the plugin replaces; nil for any other plugin.
        var option: String?
        var file: String?
        /// The indices of the lines that load, configure or use the plugin.
        var indices: [Int]
    }

    static let scopes: [String: MosquittoOption.Scope] = [
        "plugin": .security, "auth_plugin": .security, "global_plugin": .broker, "plugin_use": .listener,
    ]

    /// Rewrites the lines of each file plugin that names a file. The lines of all other plugins are kept, and later
    /// cause the listeners that use them to be disabled.
    static func rewrite(_ lines: [MosquittoLine]) -> [MosquittoLine] {
        var result: [MosquittoLine] = lines
        var consumed: Set<Int> = []
        for plugin in Self.find(in: lines) {
            guard let option: String = plugin.option, let file: String = plugin.file else { continue }
            for index in plugin.indices {
                guard let scope: MosquittoOption.Scope = Self.scopes[lines[index].option] else {
                    consumed.insert(index)
                    continue
                }
                result[index].option = option
                result[index].value = file
                result[index].pluginScope = scope
            }
        }
        return result.indices.filter { !consumed.contains($0) }.map { result[$0] }
    }

    private static func find(in lines: [MosquittoLine]) -> [Plugin] {
        var plugins: [Plugin] = []
        var named: [String: Int] = [:]
        // Options belong to the plugin that was last loaded or used.
        var current: Int?
        for (index, line) in lines.enumerated() {
            switch line.option {
            case "plugin", "auth_plugin", "global_plugin", "plugin_load":
                if line.option == "plugin_load" { named[line.word] = plugins.count }
                current = plugins.count
                plugins.append(Plugin(option: Self.replacedOption(line), file: nil, indices: [index]))
            case "plugin_use":
                current = named[line.word]
                if let current { plugins[current].indices.append(index) }
            default:
                guard let current, let option: String = plugins[current].option, !line.value.isEmpty,
                    line.option == "plugin_opt_\(option)" || line.option == "auth_opt_\(option)"
                else { continue }
                plugins[current].file = line.value
                plugins[current].indices.append(index)
            }
        }
        return plugins
    }

    private static func replacedOption(_ line: MosquittoLine) -> String? {
        let path: String = line.words.last ?? ""
        let name: Substring = path.split(whereSeparator: { $0 == "/" || $0 == "\\" }).last ?? ""
        return ["password_file", "acl_file"].first { name.hasPrefix("mosquitto_\($0).") }
    }
}
