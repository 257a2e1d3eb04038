import Dunlin
import Support

/// Reads `bridges` in the settings file.
struct BridgeSection {
    static let key: String = "bridges"
    /// The maximum number of YAML nodes to read. It bounds the work, because aliases can repeat a large part of the
    /// file.
    private static let nodesMax: Int = 20_000

    private(set) var definitions: [BridgeDefinition] = []
    private(set) var problems: [String] = []
    private let path: String
    private var nodeCount: Int = 0
    private var textBytes: Int = 0
    private var isTooLarge: Bool = false

    /// - Parameter path: names the file in messages.
    init(_ section: YAMLNode, path: String) {
        self.path = path
        // An empty section remains when the last bridge is commented out.
        if ConfigurationFile.isNull(section) || section.sequence?.isEmpty == true { return }
        guard let bridges: YAMLNode.Mapping = section.mapping else {
            self.report(section, Self.key, "expected bridge names without dashes, such as \"hq:\", each with its keys")
            return
        }
        for (name, keys) in bridges { self.readBridge(name, keys) }
    }

    private mutating func readBridge(_ nameNode: YAMLNode, _ keys: YAMLNode) {
        guard let name: String = self.text(nameNode, Self.key) else { return }
        guard let mapping: YAMLNode.Mapping = keys.mapping else {
            let advice: String = "expected a bridge name, such as \"hq:\", with its keys indented below it"
            return self.report(nameNode, Self.key, advice)
        }
        var bridge: BridgeDefinition = BridgeDefinition(
            configuration: BridgeConfiguration(name: name, to: [], clientID: ""),
            source: self.source(nameNode)
        )
        let earlierProblems: Int = self.problems.count
        self.readKeys(mapping, prefix: "", into: &bridge)
        bridge.isIncomplete = self.problems.count > earlierProblems
        self.definitions.append(bridge)
    }

    /// As elsewhere in the file, a key may be split over several levels: `tls: {ca: …}` is `tls-ca`.
    private mutating func readKeys(_ mapping: YAMLNode.Mapping, prefix: String, into bridge: inout BridgeDefinition) {
        let keyPath: String = "\(Self.key).\(bridge.configuration.name.logged)"
        var previous: (name: String, line: Int) = ("", 0)
        for (keyNode, value) in mapping {
            guard let text: String = self.text(keyNode, keyPath) else { continue }
            let name: String = prefix + String(text.prefix(64).map { $0 == "." ? "-" : $0 })
            if let key: BridgeKey = BridgeKey.all.first(where: { $0.name == name }) {
                previous = (name, keyNode.mark.line)
                if case .file(_, let line?) = bridge.keySources[name] {
                    self.report(keyNode, keyPath, "\(name) is already set on line \(line)")
                } else if self.read(key, value, "\(keyPath).\(name)", into: &bridge) {
                    bridge.keySources[name] = self.source(keyNode)
                }
            } else if let section: YAMLNode.Mapping = value.mapping,
                BridgeKey.all.contains(where: { $0.name.hasPrefix("\(name)-") })
            {
                self.readKeys(section, prefix: "\(name)-", into: &bridge)
            } else if previous.name.hasSuffix("password"), previous.line == keyNode.mark.line,
                ConfigurationFile.isNull(value)
            {
                // Within braces, the rest of the password is parsed as a key, which must not be printed.
                self.report(keyNode, "\(keyPath).\(previous.name)", "a value that contains a comma must be quoted")
            } else {
                self.report(keyNode, keyPath, self.describeUnknown(name))
            }
        }
    }

    /// - Returns: whether the value is readable.
    private mutating func read(
        _ key: BridgeKey,
        _ value: YAMLNode,
        _ place: String,
        into bridge: inout BridgeDefinition
    ) -> Bool {
        let earlierProblems: Int = self.problems.count
        let items: [YAMLNode] = value.sequence ?? [value]
        switch key.kind {
        case .scalar(let scalar):
            if let text: String = self.text(value, place), !scalar.set(&bridge.configuration, text) {
                self.report(value, place, "'\(text)' is not valid; expected \(scalar.valid)")
            }
        case .list(let path):
            bridge.configuration[keyPath: path] = items.compactMap { self.text($0, place) }
            bridge.itemSources[key.name] = items.map(self.source)
        case .rules(let path):
            bridge.configuration[keyPath: path] = items.compactMap { self.rule($0, place) }
            bridge.itemSources[key.name] = items.map(self.source)
        }
        return self.problems.count == earlierProblems
    }

    private mutating func rule(_ node: YAMLNode, _ place: String) -> BridgeRule? {
        guard let mapping: YAMLNode.Mapping = node.mapping else {
            guard let filter: String = self.text(node, place) else { return nil }
            if FilterText.isPlausible(filter) { return BridgeRule(filter, as: nil) }
            let remedy: String = "for several filters use a list, such as [a/#, b/#]; for this very filter use topics:"
            self.report(node, place, "'\(filter)' is not valid; expected \(FilterText.valid); \(remedy)")
            return nil
        }
        guard self.count(node) else { return nil }
        let earlierProblems: Int = self.problems.count
        var values: [String: String] = [:]
        var exceptions: [String] = []
        for (keyNode, value) in mapping {
            guard let name: String = self.text(keyNode, place) else { continue }
            if ["topics", "as", "qos", "urgent"].contains(name) {
                values[name] = self.text(value, "\(place).\(name)")
            } else if name == "except" {
                exceptions = (value.sequence ?? [value]).compactMap { self.text($0, "\(place).except") }
            } else {
                self.report(
                    keyNode,
                    place,
                    "unknown key \(name); a rule has the keys topics, except, as, qos and urgent"
                )
            }
        }
        guard self.problems.count == earlierProblems else { return nil }
        guard let topics: String = values["topics"] else {
            self.report(node, place, "the rule has no topics; add a filter, such as \"topics: plant/#\"")
            return nil
        }
        let level: String = values["qos"] ?? "1"
        guard let number: UInt8 = UInt8(level), let qos: QoS = QoS(rawValue: number) else {
            self.report(node, "\(place).qos", "'\(level)' is not valid; expected 0, 1 or 2")
            return nil
        }
        let urgency: String = values["urgent"] ?? "false"
        guard let isUrgent: Bool = SettingLayer.boolean(urgency) else {
            self.report(node, "\(place).urgent", "'\(urgency)' is not valid; expected true or false")
            return nil
        }
        var rule: BridgeRule = BridgeRule(topics, except: exceptions, as: values["as"], qos: qos)
        rule.isUrgent = isUrgent
        return rule
    }

    /// Returns a scalar's text, or reports why there is none. The report never quotes it, as it may be a password.
    private mutating func text(_ node: YAMLNode, _ place: String) -> String? {
        guard self.count(node) else { return nil }
        guard let scalar: YAMLNode.Scalar = node.scalar else {
            self.report(node, place, "expected a single value; quote it if it starts with [ or { or contains a colon")
            return nil
        }
        if ConfigurationFile.isNull(node) {
            self.report(node, place, "the value is missing; a value that starts with #, ! or & must be quoted")
        } else if node.textBytes > ConfigurationFile.valueBytesMax {
            self.report(node, place, "the value is longer than \(ConfigurationFile.valueBytesMax) bytes")
        } else {
            return scalar.string
        }
        return nil
    }

    /// - Returns: false once the section has exceeded its limits.
    private mutating func count(_ node: YAMLNode) -> Bool {
        guard !self.isTooLarge else { return false }
        self.nodeCount += 1
        self.textBytes += node.textBytes
        self.isTooLarge = self.nodeCount > Self.nodesMax || self.textBytes > ConfigurationFile.bytesMax
        if self.isTooLarge { self.report(node, Self.key, "too many entries; combine rules by using wildcards") }
        return !self.isTooLarge
    }

    private func describeUnknown(_ text: String) -> String {
        // Only the name is shown, because any text after it is a value and may be a password.
        let name: String = String(text.prefix { $0 != ":" && $0 != "=" && !$0.isWhitespace })
        guard name == text else { return "expected a colon and a space after \(name)" }
        guard self.problems.count < ConfigurationFile.suggestionsMax else { return "unknown key \(name)" }
        let synonyms: [String: String] = [
            "address": "to", "addresses": "to", "url": "to", "host": "to", "port": "to", "server": "to",
            "username": "user", "user-name": "user", "topic": "out, in or both", "topics": "out, in or both",
            "qos": "a rule such as {topics: plant/#, qos: 2}", "protocol-version": "version",
        ]
        guard
            let suggestion: String = synonyms[name] ?? SettingCatalogue.nearest(to: name, in: BridgeKey.all.map(\.name))
        else { return "unknown key \(name); the keys are listed in docs/reference/bridges.md" }
        return "unknown key \(name); did you mean \(suggestion)?"
    }

    private func source(_ node: YAMLNode) -> SettingEntry.Source { .file(self.path, line: node.mark.line) }

    private mutating func report(_ node: YAMLNode, _ place: String, _ problem: String) {
        self.problems.append("\(self.source(node)): \(place): \(problem)")
    }
}
