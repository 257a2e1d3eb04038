import ArgumentParser
import Dunlin

/// Settings from a YAML file. Keys are the flags' names without the leading dashes. A key may be split over several
/// levels:
///
/// ```yaml
/// gossip:
///   port: 7946        # the same as gossip-port: 7946
/// join: [n1, n2]
/// ```
struct ConfigurationFile {
    /// Files larger than this, in bytes, are not read.
    static let bytesMax = 1024 * 1024
    /// How many nodes of a file are read, and how deep they may be nested. Repeated aliases count each time.
    private static let nodesMax = 10_000
    private static let depthMax = 16
    /// Only the first errors of a file, up to this number, can get a spelling suggestion, because a suggestion compares
    /// the key with every setting.
    static let suggestionsMax: Int = 20
    /// The maximum total size of the keys and values that are read. A limit is needed because aliases can repeat a long
    /// text.
    private static let textBytesMax = 2 * Self.bytesMax
    /// The maximum number of list items in a file, because the argument parser's time grows quadratically with their
    /// number.
    private static let listItemsMax: Int = 1000
    /// The maximum length of a value, because errors and log lines may quote it.
    static let valueBytesMax: Int = 16 * 1024
    private static let tooMuch = "the file has too many levels or entries"

    private let path: String
    private let catalogue: SettingCatalogue
    private var layer = SettingLayer()
    private var lines: [String: Int] = [:]
    private var nodeCount = 0
    private var textBytes = 0
    private var listItems: Int = 0
    /// For a listener, the number of errors that precede it in the file.
    private var earlierProblems: Int = 0
    /// Tells error messages which listener is being read; empty for the node's own settings.
    private var listenerPrefix = ""

    private init(path: String, catalogue: SettingCatalogue) {
        self.path = path
        self.catalogue = catalogue
    }

    static func text(_ path: String) throws(AccessFileError) -> String {
        try FileContents.readText(path, bytesMax: Self.bytesMax)
    }

    /// Parses a file.
    ///
    /// - Parameter path: names the file in messages.
    static func read(_ yaml: String, path: String, _ catalogue: SettingCatalogue) -> SettingLayer {
        var file = ConfigurationFile(path: path, catalogue: catalogue)
        file.read(yaml)
        file.layer.validate(catalogue)
        if !file.layer.problems.isEmpty, Self.isMosquittoFormat(yaml) {
            file.layer.problems = [
                "\(path) is in mosquitto's format, not YAML; \(CommandLineHints.conversion(of: path))"
            ]
        }
        return file.layer
    }

    /// Whether the first line that is not a comment has one of mosquitto's options, followed by a value without a
    /// colon between them.
    private static func isMosquittoFormat(_ text: String) -> Bool {
        let lines = text.split(whereSeparator: \.isNewline).lazy.map { $0.drop(while: \.isWhitespace) }
        guard let line = lines.first(where: { !$0.isEmpty && $0.first != "#" }) else { return false }
        let words = line.split(maxSplits: 1, whereSeparator: \.isWhitespace).map(String.init)
        guard words.count == 2, !words[0].contains(":") else { return false }
        return MosquittoOption(MosquittoOption.renamed[words[0]] ?? words[0]) != nil
    }

    /// Whether the unquoted start of a line has a space that YAML would take for a part of a key or value.
    private static func hasPastedSpace(_ line: Substring) -> Bool {
        line.unicodeScalars.prefix { $0 != "#" && $0 != "\"" && $0 != "'" }
            .contains { !$0.isASCII && ($0.properties.isWhitespace || $0 == "\u{FEFF}") }
    }

    private mutating func read(_ text: String) {
        // libyaml refuses a tab in a blank line or before a comment, so such lines are emptied.
        let lines: [Substring] = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
            .map { line in (line.first { !$0.isWhitespace } ?? "#") == "#" ? "" : line }
        if let index: Int = lines.firstIndex(where: Self.hasPastedSpace) {
            let problem: String = "a no-break space or other invisible character; retype the line, or quote the value"
            return self.layer.problems.append("\(self.path) line \(index + 1): \(problem)")
        }
        let yaml: String = lines.joined(separator: "\n")
        do throws(YAMLError) {
            guard let root = try YAMLComposer.compose(yaml), !Self.isNull(root) else { return }
            guard let mapping = root.mapping else {
                self.report(root, "the file must consist of keys and values, such as \"mqtt-port: 1883\"")
                return
            }
            self.read(mapping, prefix: "", depth: 1)
        } catch {
            self.layer.problems.append("\(self.path) \(self.missingSpace(error, yaml) ?? Self.words(error, yaml))")
        }
    }

    private mutating func read(_ mapping: YAMLNode.Mapping, prefix: String, depth: Int) {
        for (keyNode, value) in mapping {
            self.nodeCount += 1
            self.textBytes += prefix.utf8.count + keyNode.textBytes + value.textBytes
            guard self.nodeCount <= Self.nodesMax, self.textBytes <= Self.textBytesMax, depth <= Self.depthMax else {
                self.report(keyNode, Self.tooMuch)
                return
            }
            guard let name = keyNode.scalar?.string, !name.isEmpty else {
                self.report(keyNode, "a key must be a string")
                continue
            }
            // Also accept gossip.port, which is a likely spelling.
            let key = prefix + name.map { $0 == "." ? "-" : String($0) }.joined()
            if let setting = self.catalogue[key] {
                self.read(setting, keyNode, value)
            } else if key == ListedListener.key, depth == 1 {
                self.readListeners(keyNode, value)
            } else if key == BridgeSection.key, depth == 1 {
                self.readBridges(keyNode, value)
            } else if key == "bridge", depth == 1 {
                self.report(keyNode, "unknown setting bridge; did you mean \(BridgeSection.key)?")
            } else if let section = value.mapping {
                self.read(section, prefix: key + "-", depth: depth + 1)
            } else if self.isSection(key), let text = value.scalar?.string, self.isGlued(text) {
                self.report(value, "a space is missing after the colon in \(Self.redacted(text))")
            } else if !Self.isNull(value) || !self.isSection(key) {
                // No setting resembles a key this long, and searching for one would take seconds.
                let problemCount: Int = self.earlierProblems + self.layer.problems.count
                let suggests: Bool = key.utf8.count <= 64 && problemCount < Self.suggestionsMax
                let nearest = suggests ? self.catalogue.nearest(to: key) : nil
                let hint = nearest.map { "; did you mean \($0)?" } ?? ""
                self.report(keyNode, "unknown setting \(Self.redacted(key))\(self.listenerPrefix)\(hint)")
            }
        }
    }

    private mutating func read(_ setting: SettingCatalogue.Setting, _ keyNode: YAMLNode, _ value: YAMLNode) {
        let key = setting.key
        if key == SettingCatalogue.fileKey {
            self.report(keyNode, "config cannot be set in a configuration file: use --config or DUNLIN_CONFIG")
            return
        }
        if let line = self.lines[key] {
            self.report(keyNode, "\(key) is already set on line \(line)")
            return
        }
        self.lines[key] = keyNode.mark.line
        let listError = "\(key) takes a list of strings" + (setting.valid.map { "; each is \($0)" } ?? "")
        if Self.isNull(value) {
            self.report(keyNode, "\(key) has no value; remove it to use the default")
        } else if let scalar = value.scalar {
            self.add(setting, [scalar.string], keyNode)
        } else if let sequence = value.sequence, setting.kind == .list {
            self.nodeCount += sequence.count
            let texts = sequence.compactMap { Self.isNull($0) ? nil : $0.scalar?.string }
            guard texts.count == sequence.count, self.nodeCount <= Self.nodesMax else {
                self.report(keyNode, listError)
                return
            }
            self.add(setting, texts, keyNode)
        } else {
            self.report(keyNode, setting.kind == .list ? listError : "\(key) takes one value")
        }
    }

    private mutating func readListeners(_ keyNode: YAMLNode, _ value: YAMLNode) {
        // Parsing an empty argument list throws only if the declaration of the keys is wrong.
        guard let items = value.sequence, items.count <= ListedListener.countMax,
            items.allSatisfy({ $0.mapping != nil }),
            let catalogue = try? SettingCatalogue(ListedListener.parse([]))
        else {
            let form =
                "a list of up to \(ListedListener.countMax) entries, each starting with a dash, such as \"- port: 1883\""
            return self.report(keyNode, "\(ListedListener.key) takes \(form)")
        }
        self.layer.listeners = []
        // The number of errors is limited too, because each listener has its own limit of YAML nodes, and all listeners
        // may be aliases of one with many errors.
        for node in items where self.layer.problems.count <= Self.nodesMax {
            var item = ConfigurationFile(path: self.path, catalogue: catalogue)
            item.listenerPrefix = " for a listener"
            item.textBytes = self.textBytes
            item.listItems = self.listItems
            item.earlierProblems = self.layer.problems.count
            item.read(node.mapping ?? [], prefix: "", depth: 2)
            self.textBytes = item.textBytes
            self.listItems = item.listItems
            item.layer.validate(catalogue)
            self.layer.problems += item.layer.problems
            self.layer.listeners?.append(
                .init(source: .file(self.path, line: node.mark.line), entries: item.layer.entries)
            )
        }
    }

    private mutating func readBridges(_ keyNode: YAMLNode, _ value: YAMLNode) {
        if let line: Int = self.lines.updateValue(keyNode.mark.line, forKey: BridgeSection.key) {
            return self.report(keyNode, "\(BridgeSection.key) is already set on line \(line)")
        }
        let section: BridgeSection = BridgeSection(value, path: self.path)
        self.layer.bridges = section.definitions
        self.layer.problems += section.problems
    }

    private mutating func add(_ setting: SettingCatalogue.Setting, _ values: [String], _ keyNode: YAMLNode) {
        if setting.kind == .list {
            self.listItems += CommaLists.split(values, key: setting.key).count
            guard self.listItems <= Self.listItemsMax else {
                self.report(keyNode, "\(setting.key): a file can have at most \(Self.listItemsMax) list items in total")
                return
            }
        }
        guard values.allSatisfy({ $0.utf8.count <= Self.valueBytesMax }) else {
            self.report(keyNode, "\(setting.key): the value is longer than \(Self.valueBytesMax) bytes")
            return
        }
        self.layer.add(setting, values, .file(self.path, line: keyNode.mark.line))
    }

    private mutating func report(_ node: YAMLNode, _ problem: String) {
        self.layer.problems.append("\(SettingEntry.Source.file(self.path, line: node.mark.line)): \(problem)")
    }

    /// Whether this key is a prefix of other keys. Such a section may be empty.
    private func isSection(_ key: String) -> Bool {
        let prefix: String = key + "-"
        return self.catalogue.settings.contains { $0.key.utf8.starts(with: prefix.utf8) }
    }

    /// Explains a YAML error that is due to a missing space, as in `mqtt-port:1883`.
    private func missingSpace(_ error: YAMLError, _ yaml: String) -> String? {
        guard case .scanner(_, let mark) = error else { return nil }
        let lines = yaml.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).prefix(mark.line)
        // Each line is compared with every setting, so only those shortly before the error are examined.
        for index in lines.indices.suffix(500).reversed() {
            let word: Substring = lines[index].drop(while: \.isWhitespace).prefix { !$0.isWhitespace }
            if self.isGlued(word) {
                return "line \(index + 1): a space is missing after the colon in \(Self.redacted(String(word)))"
            }
        }
        return nil
    }

    /// Hides secrets in `key:value`.
    private static func redacted(_ text: String) -> String {
        guard let key: Range<String.Index> = text.firstRange(of: "password:") ?? text.firstRange(of: "secret:") else {
            return text.contains("://") ? BridgeYAML.redacted(address: text) : text
        }
        return "\(text[..<key.upperBound])\(BridgeYAML.hidden)"
    }

    private func isGlued(_ text: some StringProtocol) -> Bool {
        guard let colon = text.firstIndex(of: ":"), text.index(after: colon) < text.endIndex else { return false }
        let key = String(text[..<colon])
        guard !key.isEmpty, key.utf8.count <= 64 else { return false }
        return self.catalogue.settings.contains { "-\($0.key)-".contains("-\(key)-") }
    }

    /// Whether a value is missing. An empty text in quotes is a value.
    static func isNull(_ node: YAMLNode) -> Bool {
        guard let scalar = node.scalar, scalar.isPlain else { return false }
        return ["", "~", "null", "Null", "NULL"].contains(scalar.string)
    }

    /// The error in one line.
    private static func words(_ error: YAMLError, _ yaml: String) -> String {
        switch error {
        case .scanner(_, let mark) where Self.line(mark.line, yaml).prefix(while: \.isWhitespace).contains("\t"):
            "line \(mark.line): YAML does not allow indentation with tabs; use spaces"
        case .scanner(_, let mark) where Self.line(mark.line, yaml).hasPrefix("```"):
            "line \(mark.line): ``` is a Markdown code fence, not YAML; delete the line"
        case .scanner(let problem, let mark) where problem.contains("cannot start any token"):
            "line \(mark.line): a string that starts with this character must be quoted (column \(mark.column))"
        case .scanner(let problem, let mark), .structure(let problem, let mark):
            "line \(mark.line): \(problem) (column \(mark.column))"
        case .duplicate(let key, let first): Self.words(key, firstAt: first, yaml)
        case .reader(let problem, let offset?):
            "line \(yaml.prefix(offset).count(where: \.isNewline) + 1): \(problem)"
        case .reader(let problem, nil): "cannot be read: \(problem)"
        case .tooDeep(let mark): "line \(mark.line): \(Self.tooMuch)"
        }
    }

    /// - Parameter number: counted from 1.
    private static func line(_ number: Int, _ yaml: String) -> Substring {
        let lines = yaml.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
        return lines.dropFirst(number - 1).first ?? ""
    }

    /// Describes a duplicate key. The error has only the first location, so the second is taken to be the next line
    /// with the same key and indentation.
    private static func words(_ key: String, firstAt first: YAMLNode.Mark, _ yaml: String) -> String {
        let lines = yaml.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
        let second = lines.indices.dropFirst(first.line).first { index in
            let line = lines[index]
            guard line.prefix(while: { $0 == " " }).count == first.column - 1 else { return false }
            let rest = line.drop { $0 == " " || $0 == "\"" || $0 == "'" }
            guard rest.hasPrefix(key) else { return false }
            return rest.dropFirst(key.count).drop { $0 == " " || $0 == "\"" || $0 == "'" }.first == ":"
        }
        guard let second else { return "line \(first.line): \(key) is set twice" }
        return "line \(second + 1): \(key) is already set on line \(first.line)"
    }
}
