/// One metric with its series, as Prometheus reads it: text format 0.0.4.
struct Metric: Sendable, Equatable {
    enum Kind: String, Sendable {
        case counter, gauge
    }

    struct Series: Sendable, Equatable {
        var labels: [Label]
        var value: String
    }

    struct Label: Sendable, Equatable {
        var name: String
        var value: String
    }

    var name: String
    var kind: Kind
    var help: String
    var series: [Series]

    /// - Parameter series: pairs of a label value and its sample. A metric without series is omitted.
    init(_ kind: Kind, _ name: String, _ help: String, by label: String, _ series: [(String, some BinaryInteger)]) {
        self.name = name
        self.kind = kind
        self.help = help
        self.series = series.map { Series(labels: [Label(name: label, value: $0)], value: "\($1)") }
    }

    init(_ kind: Kind, _ name: String, _ help: String, _ value: some BinaryInteger) {
        self.init(kind, name, help, text: "\(value)")
    }

    /// - Parameter seconds: written as a decimal number.
    init(_ kind: Kind, _ name: String, _ help: String, seconds: Double) {
        self.init(kind, name, help, text: "\(seconds)")
    }

    private init(_ kind: Kind, _ name: String, _ help: String, text: String) {
        self.name = name
        self.kind = kind
        self.help = help
        self.series = [Series(labels: [], value: text)]
    }

    /// The metric's lines in the text format.
    var text: String {
        guard !self.series.isEmpty else { return "" }
        let head = "# HELP \(self.name) \(self.help)\n# TYPE \(self.name) \(self.kind.rawValue)\n"
        return self.series.reduce(into: head) { text, series in
            let labels = series.labels.map { "\($0.name)=\"\(Self.escaped($0.value))\"" }.joined(separator: ",")
            text += self.name + (labels.isEmpty ? "" : "{\(labels)}") + " \(series.value)\n"
        }
    }

    /// Label values such as node names come from outside, so they must be escaped.
    private static func escaped(_ value: String) -> String {
        value.unicodeScalars.reduce(into: "") { text, scalar in
            switch scalar {
            case "\\": text += "\\\\"
            case "\"": text += "\\\""
            case "\n": text += "\\n"
            default: text.unicodeScalars.append(scalar)
            }
        }
    }
}
