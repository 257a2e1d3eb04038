import Dunlin

/// Edits the text of a YAML or environment file, and keeps its comments and layout.
struct SettingsText {
    /// The settings that an invitation does not pass on to another host.
    static let hostKeys: [String] = ["name", "zone", "advertise", "data"]

    /// The comment distinguishes the package's setting from the same one by an operator.
    private static let confinement: [String] = [
        "# A new installation serves only this host. \"dunlin init\" removes the next line; so can you, to serve others.",
        "DUNLIN_MQTT_BIND=127.0.0.1",
    ]

    private(set) var lines: [String]

    init(_ text: String) {
        self.lines = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).map(String.init)
        if self.lines.last == "" { self.lines.removeLast() }
    }

    var text: String { self.lines.map { $0 + "\n" }.joined() }

    var hasOnlyComments: Bool { self.lines.allSatisfy { ($0.first { !$0.isWhitespace } ?? "#") == "#" } }

    /// Whether this is an environment file as the package installs it.
    var isSample: Bool { self.opened.hasOnlyComments }

    /// The environment file without the lines by which the package confines a new installation to its host.
    var opened: SettingsText {
        var text: SettingsText = self
        text.lines.replace(Self.confinement, with: [])
        return text
    }

    var isConfined: Bool { self.lines.contains(Self.confinement) }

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

    /// A YAML value, or a list of them.
    static func yaml(_ values: [String]) -> String {
        let list = values.map(YAMLText.item).joined(separator: ", ")
        return values.count == 1 ? list : "[\(list)]"
    }

    /// The index of the line on which the YAML document's content begins; nil if it is empty.
    private var firstContentLine: Int? {
        self.lines.firstIndex { !"#%".contains(Self.content(of: $0).first ?? "#") }
    }

    /// A line without its indentation, and without the `---` that may begin a YAML document.
    private static func content(of line: String) -> Substring {
        line.trimmingPrefix("---").drop(while: \.isWhitespace)
    }

    /// Whether the whole YAML document is in braces, as JSON is.
    var isInBraces: Bool { self.firstContentLine.map { Self.content(of: self.lines[$0]).hasPrefix("{") } ?? false }

    /// Adds a top-level key at the end of the YAML document, with the same indentation as the first key.
    mutating func addKey(_ key: String, values: [String]) {
        let indentation = self.firstContentLine.map { self.lines[$0].prefix(while: \.isWhitespace) } ?? ""
        let end = self.lines.firstIndex { $0.prefix { !$0.isWhitespace } == "..." } ?? self.lines.count
        self.lines.insert("\(indentation)\(key): \(Self.yaml(values))", at: end)
    }

    /// Replaces the YAML value whose key is on a line, and keeps the comments. An empty array removes the key too.
    mutating func setValue(onLine index: Int, to values: [String]) {
        guard self.lines.indices.contains(index), let colon = self.lines[index].firstIndex(of: ":") else { return }
        let line = self.lines[index]
        let depth = line.prefix(while: \.isWhitespace).count
        var next = index + 1
        while next < self.lines.count {
            let text = self.lines[next].drop(while: \.isWhitespace)
            let indentation = self.lines[next].count - text.count
            if text.isEmpty || text.hasPrefix("#") {
                next += 1
            } else if indentation > depth || indentation == depth && (text.hasPrefix("- ") || text.hasPrefix("]")) {
                self.lines.remove(at: next)
            } else {
                break
            }
        }
        guard !values.isEmpty else {
            self.lines.remove(at: index)
            return
        }
        // A comment begins after the last quoted text.
        let unquoted = line[colon...].split(omittingEmptySubsequences: false) { "'\"".contains($0) }
        let rest =
            line[colon...].dropFirst().drop(while: \.isWhitespace).first.map("'\"[".contains) == true
            ? unquoted.last ?? "" : line[colon...]
        let comment = rest.firstRange(of: " #").map { rest[$0.lowerBound...] } ?? ""
        self.lines[index] = "\(line[...colon]) \(Self.yaml(values))\(comment)"
    }

    /// The removed and added lines, with secrets masked.
    func differences(from old: SettingsText) -> [String] {
        let changes = self.lines.difference(from: old.lines)
        return (changes.removals + changes.insertions).compactMap { change in
            switch change {
            case .remove(_, let line, _): Self.shown(line, sign: "-")
            case .insert(_, let line, _): Self.shown(line, sign: "+")
            }
        }
    }

    private static func shown(_ line: String, sign: String) -> String? {
        guard !line.isEmpty else { return nil }
        let key = line.prefix { $0 != ":" && $0 != "=" }
        let isSecret = ["secret", "password", "token"].contains(where: key.lowercased().hasSuffix)
        return "\(sign) \(isSecret ? "\(key) (hidden)" : line)"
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
