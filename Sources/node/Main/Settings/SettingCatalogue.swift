import ArgumentParser

/// All settings, found by inspecting the declaration of the flags.
struct SettingCatalogue {
    enum Kind: Equatable {
        case value
        /// May be given more than once.
        case list
        /// A switch: `--key` and `--no-key`.
        case toggle
    }

    struct Setting {
        /// The name in the file: the flag without its dashes.
        var key: String
        var kind: Kind
        /// The value as text, or the values of a list.
        var values: [String] = []
        /// A description of the valid values; nil if the description is available only from a parsing error.
        var valid: String?
        /// The type that declares the setting and parses its values.
        var parser: any ParsableArguments.Type = NodeOptions.self

        var text: String? { self.values.isEmpty ? nil : self.values.joined(separator: ", ") }
    }

    /// The key of the file's own path, which the file cannot set.
    static let fileKey = "config"

    /// In the order of declaration.
    let settings: [Setting]
    /// The traits of all option groups together.
    let traits: SettingTraits
    private let indices: [String: Int]

    /// - Parameter options: parsed options. Their values become `Setting.values`.
    init(_ options: some ParsableArguments) {
        var settings: [Setting] = []
        var traits = SettingTraits()
        Self.collect(options, into: &settings, &traits)
        for index in settings.indices { settings[index].parser = type(of: options) }
        self.settings = settings
        self.traits = traits
        self.indices = Dictionary(uniqueKeysWithValues: settings.enumerated().map { ($1.key, $0) })
    }

    subscript(key: String) -> Setting? { self.indices[key].map { self.settings[$0] } }

    /// The command line that is equivalent to these entries.
    func arguments(of entries: [String: SettingEntry]) -> [String] {
        self.settings.flatMap { entries[$0.key]?.arguments($0.kind) ?? [] }
    }

    private static func collect(_ arguments: Any, into settings: inout [Setting], _ traits: inout SettingTraits) {
        if let group = arguments as? any OptionsWithTraits { traits.add(type(of: group).traits) }
        for child in Mirror(reflecting: arguments).children {
            if let group = child.value as? any SettingGroup {
                Self.collect(group.settings, into: &settings, &traits)
            } else if let setting = child.value as? any SettingWrapper, let label = child.label {
                let value = setting.setting
                settings.append(
                    Setting(
                        key: Self.key(label),
                        kind: Self.kind(of: value),
                        values: Self.values(of: value),
                        valid: setting.valid
                    )
                )
            }
        }
    }

    /// The argument parser's name for the flag: `_mqttPort` is `mqtt-port`.
    static func key(_ label: String) -> String {
        label.drop { $0 == "_" }.reduce(into: "") { key, character in
            key += character.isUppercase ? "-" + character.lowercased() : String(character)
        }
    }

    private static func kind(of value: Any) -> Kind {
        value is Bool ? .toggle : value is [Any] ? .list : .value
    }

    private static func values(of value: Any) -> [String] {
        if let list = value as? [Any] { return list.flatMap(Self.values) }
        let mirror = Mirror(reflecting: value)
        if mirror.displayStyle == .optional { return mirror.children.flatMap { Self.values(of: $0.value) } }
        return [(value as? any ExpressibleByArgument)?.defaultValueDescription ?? "\(value)"]
    }

    /// The key that was probably meant. It may be written like a flag or a variable.
    func nearest(to text: String) -> String? { Self.nearest(to: text, in: self.settings.map(\.key)) }

    static func nearest(to text: String, in keys: [String]) -> String? {
        let words = text.lowercased().split { $0 == "-" || $0 == "_" }
        let key = words.drop { $0 == "dunlin" }.joined(separator: "-")
        let best = keys.map { (key: $0, distance: Self.distance(key, $0)) }.min {
            $0.distance < $1.distance
        }
        guard let best, best.distance <= max(2, key.count / 3) else { return nil }
        return best.key
    }

    /// The Levenshtein distance: how many characters must be inserted, removed or replaced to turn `left` into `right`.
    private static func distance(_ left: String, _ right: String) -> Int {
        let right = Array(right)
        var row = Array(0...right.count)
        for (index, character) in left.enumerated() {
            var diagonal = row[0]
            row[0] = index + 1
            for column in right.indices {
                let replaced = diagonal + (character == right[column] ? 0 : 1)
                diagonal = row[column + 1]
                row[column + 1] = min(replaced, min(row[column], row[column + 1]) + 1)
            }
        }
        return row[right.count]
    }
}

private protocol SettingGroup {
    var settings: any ParsableArguments { get }
}

extension OptionGroup: SettingGroup {
    fileprivate var settings: any ParsableArguments { self.wrappedValue }
}

private protocol SettingWrapper {
    var setting: Any { get }
    var valid: String? { get }
}

extension Option: SettingWrapper {
    fileprivate var setting: Any { self.wrappedValue }
    fileprivate var valid: String? { (Value.self as? any SettingForm.Type)?.valid }
}

extension Flag: SettingWrapper {
    fileprivate var setting: Any { self.wrappedValue }
    fileprivate var valid: String? { nil }
}
