/// The command and environment that a systemd unit and its drop-in files define. See systemd.exec(5).
struct ServiceUnit: Equatable {
    /// The program and its arguments.
    private(set) var command: [String] = []
    /// The variables of `Environment=`, which the files override.
    private(set) var variables: [String: String] = [:]
    /// A leading `-` marks a file that may be missing.
    private(set) var environmentFiles: [String] = []

    /// Applies the unit's file, or the next drop-in file. An empty value resets a setting.
    mutating func apply(_ text: String) {
        var isInService: Bool = false
        let lines: [Substring] = text.split(whereSeparator: \.isNewline).map(Self.trimmed).filter {
            !$0.hasPrefix("#") && !$0.hasPrefix(";")
        }
        for line in lines.joined(separator: "\n").replacing("\\\n", with: " ").split(separator: "\n") {
            if line.hasPrefix("[") { isInService = line == "[Service]" }
            guard isInService, let (key, value) = Self.assignment(line) else { continue }
            switch key {
            case "ExecStart": self.command = Self.words(value.drop(while: "-:+!".contains))
            case "EnvironmentFile":
                self.environmentFiles = value.isEmpty ? [] : self.environmentFiles + [String(value)]
            case "Environment":
                if value.isEmpty { self.variables = [:] }
                for (name, value) in Self.words(value).compactMap({ Self.assignment($0[...]) }) {
                    self.variables[name] = String(value)
                }
            default: break
            }
        }
    }

    /// The variables of a file that `EnvironmentFile=` names.
    static func variables(inFile text: String) -> [String: String] {
        var variables: [String: String] = [:]
        var rest: Substring = text[...]
        while true {
            rest = rest.drop(while: \.isWhitespace)
            guard let first: Character = rest.first else { return variables }
            let name: Substring = rest.prefix { $0 != "=" && !$0.isNewline }
            guard first != "#", first != ";", rest.dropFirst(name.count).first == "=" else {
                rest = rest.drop { !$0.isNewline }
                continue
            }
            rest = rest.dropFirst(name.count + 1)
            variables[String(Self.trimmed(name))] = Self.takeValue(from: &rest)
        }
    }

    /// Quotes count only at the start of a value, or directly after a quoted part.
    private static func takeValue(from rest: inout Substring) -> String {
        var value: String = ""
        while true {
            rest = rest.drop { $0.isWhitespace && !$0.isNewline }
            guard let quote: Character = rest.first, quote == "'" || quote == "\"" else { break }
            rest.removeFirst()
            while let character: Character = rest.popFirst(), character != quote {
                guard character == "\\", quote == "\"", let next: Character = rest.popFirst() else {
                    value.append(character)
                    continue
                }
                if !next.isNewline { value += "\"\\`$".contains(next) ? "\(next)" : "\\\(next)" }
            }
        }
        var spaces: String = ""
        while let character: Character = rest.popFirst(), !character.isNewline {
            guard !character.isWhitespace else {
                spaces.append(character)
                continue
            }
            value += exchange(&spaces, with: "")
            if let next: Character = character == "\\" ? rest.popFirst() : character, !next.isNewline {
                value.append(next)
            }
        }
        return value
    }

    private static func words(_ text: Substring) -> [String] {
        var words: [String] = []
        var rest: Substring = text.drop(while: \.isWhitespace)
        while !rest.isEmpty {
            var word: String = ""
            var quote: Character?
            while let character: Character = rest.popFirst(), quote != nil || !character.isWhitespace {
                if character == quote {
                    quote = nil
                } else if quote == nil, character == "'" || character == "\"" {
                    quote = character
                } else if let next: Character = character == "\\" ? rest.popFirst() : character {
                    word.append(next)
                }
            }
            words.append(word.replacing("%%", with: "%"))
            rest = rest.drop(while: \.isWhitespace)
        }
        return words
    }

    private static func assignment(_ line: Substring) -> (key: String, value: Substring)? {
        guard let sign: Substring.Index = line.firstIndex(of: "=") else { return nil }
        return (String(Self.trimmed(line[..<sign])), Self.trimmed(line[sign...].dropFirst()))
    }

    private static func trimmed(_ text: Substring) -> Substring {
        var text: Substring = text.drop(while: \.isWhitespace)
        while text.last?.isWhitespace == true { text.removeLast() }
        return text
    }
}
