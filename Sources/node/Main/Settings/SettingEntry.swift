import ArgumentParser
import DunlinAdminCommands

/// A setting from one source.
struct SettingEntry: Equatable {
    /// Where a value comes from.
    enum Source: Equatable, CustomStringConvertible {
        case file(String, line: Int?)
        case variable(String)
        case commandLine

        var description: String {
            switch self {
            case .file(let path, let line): line.map { "\(path) line \($0)" } ?? path
            case .variable(let name): name
            case .commandLine: "command line"
            }
        }
    }

    var key: String
    /// One text, or any number for a list. "true" or "false" for a switch.
    var values: [String]
    var source: Source

    /// The setting as it would be on a command line.
    func arguments(_ kind: SettingCatalogue.Kind) -> [String] {
        switch kind {
        case .toggle: [self.values.last == "true" ? "--\(self.key)" : "--no-\(self.key)"]
        // Joined by "=", as a value may begin with a dash.
        case .value, .list: self.values.map { "--\(self.key)=\($0)" }
        }
    }

    /// Lets the argument parser check this entry alone, so that an error can name its source.
    ///
    /// - Returns: the error, if any, with the given value and what would be valid.
    func problem(_ setting: SettingCatalogue.Setting) -> String? {
        for value in self.suspectValues(setting) {
            let alone = SettingEntry(key: self.key, values: [value], source: self.source)
            do {
                _ = try setting.parser.parse(alone.arguments(setting.kind))
            } catch {
                let words = setting.parser.message(for: error)
                // The message of the value's own parser is at the end.
                let reason = words.ranges(of: WrongValue.words).last.map { String(words[$0.upperBound...]) }
                guard let valid = setting.valid ?? reason else { return "\(self.place): \(words)" }
                let hint = self.withUnit(value, setting).map { "; did you mean \($0)?" } ?? ""
                return
                    "\(self.place): '\(value)' is not valid; expected \(valid)\(hint)\(self.severalHint(setting.kind))"
            }
        }
        return nil
    }

    /// Suggests a unit that would make the number valid, such as 80% for 80 or 0.8, and 64K or 64M for 64.
    private func withUnit(_ value: String, _ setting: SettingCatalogue.Setting) -> String? {
        guard let number = Double(value), number > 0, number < 1_000_000 else { return nil }
        func isValid(_ candidate: String) -> Bool {
            let entry = SettingEntry(key: self.key, values: [candidate], source: self.source)
            // The error is ignored, because it only means that the candidate is invalid too.
            return (try? setting.parser.parse(entry.arguments(setting.kind))) != nil
        }
        let share = number < 1 ? "\(Int((number * 100).rounded()))%" : "\(value)%"
        if isValid(share) { return share }
        let sizes = ["\(value)K", "\(value)M"].filter(isValid)
        return sizes.isEmpty ? nil : sizes.joined(separator: " or ")
    }

    /// The place of the entry, as a user would search for it.
    var place: String {
        switch self.source {
        case .file: "\(self.source): \(self.key)"
        case .variable: "\(self.source)"
        case .commandLine: "--\(self.key)"
        }
    }

    private func severalHint(_ kind: SettingCatalogue.Kind) -> String {
        guard kind == .list else { return "" }
        switch self.source {
        case .file: return "; for multiple values use a list, such as \(self.key): [a, b]"
        case .variable: return "; separate multiple values with commas"
        case .commandLine: return "; repeat the flag for multiple values"
        }
    }
}

/// The settings of one source, with the errors found there.
struct SettingLayer: Equatable {
    var entries: [SettingEntry] = []
    var problems: [String] = []
    /// Nil unless the source is a file with a `listeners` list.
    var listeners: [ListenerList.Item]?
    var bridges: [BridgeDefinition] = []

    /// Adds the value of an existing setting, or the reason why it is invalid.
    mutating func add(_ setting: SettingCatalogue.Setting, _ values: [String], _ source: SettingEntry.Source) {
        var values: [String] = CommaLists.split(values, key: setting.key)
        if setting.kind == .toggle {
            guard let text = values.first, let isOn = Self.boolean(text) else {
                let place = SettingEntry(key: setting.key, values: [], source: source).place
                let given = values.first ?? ""
                self.problems.append("\(place): '\(given)' is not valid; expected true or false")
                return
            }
            values = [isOn ? "true" : "false"]
        }
        self.entries.append(SettingEntry(key: setting.key, values: values, source: source))
    }

    /// Validates all entries together with the argument parser, and one by one if that fails. Removes the invalid
    /// entries and records their errors.
    mutating func validate(_ catalogue: SettingCatalogue) {
        guard !self.entries.isEmpty else { return }
        let settings = self.entries.map { catalogue[$0.key] ?? SettingCatalogue.Setting(key: $0.key, kind: .value) }
        let arguments = zip(self.entries, settings).flatMap { $0.arguments($1.kind) }
        // This error is ignored, because each invalid entry is parsed again to get its own error.
        guard (try? settings[0].parser.parse(arguments)) == nil else { return }
        let problems = zip(self.entries, settings).map { $0.problem($1) }
        self.entries = zip(self.entries, problems).compactMap { $1 == nil ? $0 : nil }
        self.problems += problems.compactMap(\.self)
    }

    static func boolean(_ text: String) -> Bool? {
        switch text.lowercased() {
        case "true", "yes", "on", "1": true
        case "false", "no", "off", "0": false
        default: nil
        }
    }
}
