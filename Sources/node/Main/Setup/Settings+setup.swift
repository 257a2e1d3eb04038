import DunlinControl

extension Settings {
    func value(of key: String) -> String? { self.items.first { $0.setting == key }?.value }

    /// The value of a setting that is set explicitly; nil if it has its default.
    func given(_ key: String) -> String? { self.sources[key] == nil ? nil : self.value(of: key) }

    /// Whether a key of the node, a listener or a bridge names a file that the node reads.
    static func namesInputFile(_ key: String) -> Bool {
        key != "log-file" && ["-file", "tls-cert", "tls-key", "tls-ca", "tls-crl"].contains(where: key.hasSuffix)
    }

    /// The files that the node reads, apart from the settings file.
    var inputFiles: [String] {
        let values: [String] = self.items.filter { Self.namesInputFile($0.setting) }.compactMap(\.value)
        return Set(values.flatMap { $0.split(separator: ", ").map(String.init) }).sorted()
    }
}
