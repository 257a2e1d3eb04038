/// Edits the text of a YAML or environment file, and keeps its comments and layout.
struct SettingsText {
    /// The settings that an invitation does not pass on to another host.
    static let hostKeys: [String] = ["name", "zone", "advertise", "data"]

    private(set) var lines: [String]

    init(_ text: String) {
        self.lines = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).map(String.init)
        if self.lines.last == "" { self.lines.removeLast() }
    }

    var text: String { self.lines.map { $0 + "\n" }.joined() }

    var hasOnlyComments: Bool { self.lines.allSatisfy { ($0.first { !$0.isWhitespace } ?? "#") == "#" } }

    /// Sets a variable in an environment file, or removes it.
    mutating func setVariable(_ key: String, to value: String?) {
        let quoted: String? = value.map { value in
            value.allSatisfy { SiteLayout.isPathCharacter($0) || ":,".contains($0) }
                ? value : "\"" + value.map { "\"\\`$".contains($0) ? "\\\($0)" : "\($0)" }.joined() + "\""
        }
        self.setLine(EnvironmentSettings.variable(key) + "=", to: quoted)
    }

    /// The rest of the last line that begins with the prefix.
    func line(_ prefix: String) -> String? {
        self.lines.last { $0.hasPrefix(prefix) }.map { String($0.dropFirst(prefix.count)) }
    }

    /// Replaces all lines that begin with the prefix by one, or removes them.
    mutating func setLine(_ prefix: String, to rest: String?) {
        let index: Int = self.lines.firstIndex { $0.hasPrefix(prefix) } ?? self.lines.count
        self.lines.removeAll { $0.hasPrefix(prefix) }
        if let rest { self.lines.insert(prefix + rest, at: index) }
    }

    /// Replaces whole paths or addresses, in one pass.
    ///
    /// - Parameter word: if given, only lines that contain it in either case are changed.
    mutating func replace(_ replacements: [String: String], onLinesWith word: String? = nil) {
        let pairs: [(key: String, value: String)] = replacements.filter { !$0.key.isEmpty }.sorted { $0.key > $1.key }
        for (index, line) in self.lines.enumerated() where word.map({ line.lowercased().contains($0) }) ?? true {
            var (result, rest): (String, Substring) = ("", line[...])
            while !rest.isEmpty {
                let match: (key: String, value: String)? = pairs.first {
                    rest.hasPrefix($0.key) && !SiteLayout.isPathCharacter(rest.dropFirst($0.key.count).first ?? " ")
                }
                let count: Int = match?.key.count ?? max(1, rest.prefix(while: SiteLayout.isPathCharacter).count)
                result += match?.value ?? String(rest.prefix(count))
                rest = rest.dropFirst(count)
            }
            self.lines[index] = result
        }
    }
}
