/// Rewrites the password-file and ACL-file plugins of mosquitto 2.1 as `password_file` and `acl_file` lines.
enum MosquittoFilePlugins {
    /// Rewrites the lines of each file plugin that names a file. The lines of all other plugins are kept, and later
    /// cause the listeners that use them to be disabled.
    static func rewrite(_ lines: [MosquittoLine]) -> [MosquittoLine] {
        var result: [MosquittoLine] = lines
        var consumed: Set<Int> = []
        for plugin in MosquittoPlugin.all(in: lines) {
            let option: String? = ["password_file", "acl_file"].first { plugin.fileName.hasPrefix("mosquitto_\($0).") }
            let files: [Int] = plugin.options.filter { $0.name == option }.map(\.index)
            guard let option, let file: Int = files.last else { continue }
            for index in plugin.indices + files {
                guard let scope: MosquittoOption.Scope = MosquittoPlugin.scopes[lines[index].option] else {
                    consumed.insert(index)
                    continue
                }
                result[index].option = option
                result[index].value = lines[file].value
                result[index].pluginScope = scope
            }
        }
        return result.indices.filter { !consumed.contains($0) }.map { result[$0] }
    }
}
