/// The settings of the node or of one listener that were converted from mosquitto lines, and their YAML.
struct TranslatedSettings {
    private static let valuesMax: Int = 100

    private let catalogue: SettingCatalogue
    private var rows: [(key: String, text: String)] = []
    /// Lines that could not be carried over as they are, with the reason.
    private(set) var notes: [(line: MosquittoLine, text: String)] = []
    /// Whether a value was omitted because its setting does not accept it.
    private(set) var hasGap = false

    init(_ catalogue: SettingCatalogue) {
        self.catalogue = catalogue
    }

    var lines: [String] { self.rows.map { "\($0.key): \($0.text)" } }

    func has(_ key: String) -> Bool { self.rows.contains { $0.key == key } }

    /// Sets a value that does not come from a line.
    mutating func set(_ key: String, _ value: String, because reason: String? = nil) {
        self.rows.append((key, YAMLText.scalar(value) + (reason.map { "  # \($0)" } ?? "")))
    }

    /// Sets a value from a line, if the line exists and the setting accepts the value.
    mutating func set(_ key: String, from line: MosquittoLine?, _ value: (MosquittoLine) -> String?) {
        if let line, let value = value(line) { self.set(key, [value], from: line) }
    }

    mutating func setToggle(_ key: String, from line: MosquittoLine?) {
        self.set(key, from: line) { $0.isOn.map { "\($0)" } }
    }

    mutating func set(_ key: String, _ values: [String], from line: MosquittoLine) {
        guard let setting = self.catalogue[key] else { preconditionFailure("there is no setting \(key)") }
        guard values.count <= Self.valuesMax else {
            self.hasGap = true
            return self.note(line, "ignored: it has more than \(Self.valuesMax) values")
        }
        if let problem = SettingEntry(key: key, values: values, source: .variable(key)).problem(setting) {
            self.hasGap = true
            return self.note(line, "ignored: \(problem)")
        }
        let text: String = setting.kind == .list ? YAMLText.list(values) : YAMLText.scalar(values.joined())
        self.rows.append((key, text + "  # \(line.option)"))
    }

    mutating func note(_ line: MosquittoLine?, _ text: String) {
        if let line { self.notes.append((line, text)) }
    }
}
