import ArgumentParser
import Support

/// One option of `pub`, `sub` or `rr` with its values, as read from the command line or an option file.
///
/// mosquitto's commands accept any bytes as a value, and `-D` has several values. The argument parser supports
/// neither, so options are grouped here and then rewritten for it.
struct MessageOption {
    var name: String
    var values: [[UInt8]]

    private static let dash: UInt8 = UInt8(ascii: "-")
    /// Options without a value.
    private static let flags: Set<String> = [
        "-c", "--disable-clean-session", "-d", "--debug", "-l", "--stdin-line", "-s", "--stdin-file", "-n",
        "--null-message", "-r", "--retain", "-v", "--verbose", "-E", "-N", "-R", "--insecure", "--nodelay", "--pretty",
        "--quiet", "--remove-retained", "--retain-as-published", "--retained-only", "--tls-use-os-certs",
        "--will-retain", "--ws", "--help", "--help-hidden", "--",
    ]
    /// Options and properties whose values the commands read with `ArgumentBytes.decode`.
    private static let binaryOptions: Set<String> = ["-m", "--message", "--will-payload", "-P", "--pw"]
    private static let binaryProperties: Set<String> = ["correlation-data", "authentication-data"]

    var isProperty: Bool { self.name == "-D" || self.name == "--property" }

    /// The number of values that the option requires. For `-D`, it depends on the values read so far.
    var requiredCount: Int {
        if self.isProperty { return self.propertyName == "user-property" ? 4 : 3 }
        let isOption: Bool = self.name.hasPrefix("--") || (self.name.hasPrefix("-") && self.name.count == 2)
        return isOption && !Self.flags.contains(self.name) ? 1 : 0
    }

    private var propertyName: String {
        self.isProperty && self.values.count > 1 ? String(decoding: self.values[1], as: UTF8.self) : ""
    }

    /// Groups a command line. Invalid words are kept, so that the parser reports them.
    static func group(_ arguments: [[UInt8]]) -> [MessageOption] {
        var options: [MessageOption] = []
        var rest: ArraySlice<[UInt8]> = arguments[...]
        while let word = rest.popFirst() {
            for var option in Self.split(word) {
                while option.values.count < option.requiredCount, let value = rest.popFirst() {
                    option.values.append(value)
                }
                options.append(option)
            }
        }
        return options
    }

    /// Splits `--name=value` and combined short options such as `-rd`.
    private static func split(_ word: [UInt8]) -> [MessageOption] {
        if word.first == Self.dash, let equals = word.firstIndex(of: UInt8(ascii: "=")) {
            let value: [UInt8] = Array(word[(equals + 1)...])
            return [MessageOption(name: String(decoding: word[..<equals], as: UTF8.self), values: [value])]
        }
        let text: String = String(decoding: word, as: UTF8.self)
        if word.count > 2, word[0] == Self.dash, text.dropFirst().allSatisfy({ $0.isLetter }) {
            return text.dropFirst().map { MessageOption(name: "-\($0)", values: []) }
        }
        return [MessageOption(name: text, values: [])]
    }

    /// The option as the parser reads it, with the name repeated before each value.
    func parserArguments() throws -> [String] {
        guard !self.values.isEmpty else { return [self.name] }
        var arguments: [String] = []
        for index in self.values.indices {
            let text: String = try self.text(at: index)
            // The parser interprets separate words such as `--` and `---` even where it expects a value.
            if self.values[index].first == Self.dash {
                arguments.append("\(self.name)=\(text)")
            } else {
                arguments.append(contentsOf: [self.name, text])
            }
        }
        return arguments
    }

    private func text(at index: Int) throws -> String {
        let value: [UInt8] = self.values[index]
        if Self.binaryOptions.contains(self.name) || (index == 2 && Self.binaryProperties.contains(self.propertyName)) {
            return ArgumentBytes.encode(value)
        }
        let text: String = String(decoding: value, as: UTF8.self)
        // A replacement character is harmless in an output format, but would change a topic or a name.
        guard self.name == "-F" || text.utf8.elementsEqual(value) else {
            throw ValidationError("the value of \(self.name.logged) must be valid UTF-8")
        }
        return text
    }
}
