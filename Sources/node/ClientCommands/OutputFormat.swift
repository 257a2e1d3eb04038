import NIOCore
import Protocol

/// The format of `-F`, in mosquitto's syntax: `%` introduces a message field, `@` a time field and `\` an escape.
struct OutputFormat: Equatable {
    struct Failure: Error, CustomStringConvertible, Equatable {
        let description: String
    }

    enum Part: Equatable {
        case bytes([UInt8])
        case field(Field)
        /// A letter of `strftime`, or `N` for nanoseconds.
        case time(Character)
    }

    struct Field: Equatable {
        var name: Character
        var isLeft = false
        var hasZeros = false
        var width = 0
        /// The maximum length of a text; nil for no limit.
        var precision: Int?
    }

    private static let fields = "%ACDEFIJPRSUXjlmpqrtx"
    private static let characters: [Character: UInt8] = [
        "\\": 0x5c, "0": 0, "a": 7, "e": 0x1b, "n": 0x0a, "r": 0x0d, "t": 9, "v": 0x0b,
    ]

    private(set) var parts: [Part] = []
    private let isPretty: Bool

    /// - Parameter isPretty: whether JSON is indented over several lines.
    init(_ text: String, isPretty: Bool = false) throws(Failure) {
        self.isPretty = isPretty
        var rest = Substring(text)
        while let character = rest.popFirst() {
            switch character {
            case "%": self.parts.append(.field(try Self.field(&rest)))
            case "@":
                guard let name = rest.popFirst() else { throw Self.incomplete(character) }
                self.parts.append(name == "@" ? .bytes(Array("@".utf8)) : .time(name))
            case "\\":
                guard let name = rest.popFirst() else { throw Self.incomplete(character) }
                guard let byte = Self.characters[name] else {
                    throw Failure(
                        description:
                            "unknown escape \\\(name) in -F; valid escapes are \\\\ \\0 \\a \\e \\n \\r \\t \\v"
                    )
                }
                self.parts.append(.bytes([byte]))
            default: self.parts.append(.bytes(Array(String(character).utf8)))
            }
        }
    }

    private static func incomplete(_ sign: Character) -> Failure {
        Failure(description: "-F ends with an incomplete \(sign) sequence; double the character to print it literally")
    }

    private static func field(_ rest: inout Substring) throws(Failure) -> Field {
        var field = Field(name: "%")
        if rest.first == "-" {
            field.isLeft = true
            rest.removeFirst()
        }
        if rest.first == "0" {
            field.hasZeros = true
            rest.removeFirst()
        }
        field.width = Self.number(&rest) ?? 0
        if rest.first == "." {
            rest.removeFirst()
            field.precision = Self.number(&rest) ?? 0
        }
        guard let name = rest.popFirst() else { throw Self.incomplete("%") }
        guard Self.fields.contains(name) else {
            throw Failure(
                description:
                    """
                    unknown field %\(name) in -F; valid fields are \
                    \(Self.fields.map { "%\($0)" }.joined(separator: " "))
                    """
            )
        }
        field.name = name
        return field
    }

    private static func number(_ rest: inout Substring) -> Int? {
        let digits = rest.prefix { ("0"..."9").contains($0) }
        rest = rest[digits.endIndex...]
        // Limit the width, which determines how much padding is allocated.
        return digits.isEmpty ? nil : min(Int(digits) ?? .max, 1_000_000)
    }

    // MARK: Printing

    /// Appends the text of a message.
    ///
    /// - Throws: the failure of a field that cannot be printed. The other fields are appended anyway.
    func print(_ message: PrintedMessage, to output: inout [UInt8]) throws(Failure) {
        var failure: Failure?
        for part in self.parts {
            switch part {
            case .bytes(let bytes): output += bytes
            case .time("N"): output += message.time.fraction(digits: 9).utf8
            case .time(let name): output += message.time.text("%\(name)").utf8
            case .field(let field):
                do throws(Failure) {
                    try self.print(field, of: message, to: &output)
                } catch {
                    failure = error
                }
            }
        }
        if let failure { throw failure }
    }

    private func print(_ field: Field, of message: PrintedMessage, to output: inout [UInt8]) throws(Failure) {
        let properties = message.message.properties
        let payload = message.message.payload
        switch field.name {
        case "%": output.append(UInt8(ascii: "%"))
        case "A": field.print(nil, to: &output)
        case "C": field.print(properties.contentType, to: &output)
        case "D": output += properties.correlationData ?? []
        case "E": field.print(number: properties.messageExpiryInterval.map { Int($0) }, to: &output)
        case "F": field.print(number: properties.payloadFormatIndicator.map { Int($0) }, to: &output)
        case "I": field.print(message.time.text("%Y-%m-%dT%H:%M:%S%z"), to: &output)
        case "J", "j":
            let json = try MessageJSON(isPayloadJSON: field.name == "J", isPretty: self.isPretty).text(of: message)
            output += json.utf8
        case "l": field.print(number: payload.readableBytes, to: &output)
        case "m": field.print(number: Int(message.packetID), to: &output)
        case "P": output += properties.userProperties.map { "\($0.name):\($0.value)" }.joined(separator: " ").utf8
        case "p": field.print(bytes: Array(payload.readableBytesView), to: &output)
        case "q": output += "\(message.message.qos.rawValue)".utf8
        case "R": if let topic = properties.responseTopic { field.print(topic, to: &output) }
        case "r": output += (message.message.retain ? "1" : "0").utf8
        case "S": field.print(number: properties.subscriptionIdentifiers.first.map { Int($0) }, to: &output)
        case "t": field.print(message.message.topic, to: &output)
        case "U": output += "\(message.time.seconds).\(message.time.fraction(digits: 9))".utf8
        case "X", "x": field.print(bytes: Self.hexadecimal(payload.readableBytesView, field.name), to: &output)
        default: break
        }
    }

    private static func hexadecimal(_ bytes: some Sequence<UInt8>, _ name: Character) -> [UInt8] {
        let digits = Array((name == "X" ? "0123456789ABCDEF" : "0123456789abcdef").utf8)
        return bytes.flatMap { [digits[Int($0 >> 4)], digits[Int($0 & 15)]] }
    }
}

extension OutputFormat.Field {
    /// A missing property is printed as padding only.
    fileprivate func print(_ text: String?, to output: inout [UInt8]) {
        guard let text else { return self.pad([], with: self.hasZeros ? "0" : " ", to: &output) }
        let bytes = Array(text.utf8)
        self.pad(self.precision.map { Array(bytes.prefix($0)) } ?? bytes, with: " ", to: &output)
    }

    fileprivate func print(number: Int?, to output: inout [UInt8]) {
        let isPadded = self.hasZeros && (!self.isLeft || number == nil)
        self.pad(number.map { Array("\($0)".utf8) } ?? [], with: isPadded ? "0" : " ", to: &output)
    }

    /// A payload is truncated to the field's width.
    fileprivate func print(bytes: [UInt8], to output: inout [UInt8]) {
        let shown = self.width > 0 ? Array(bytes.prefix(self.width)) : bytes
        self.pad(shown, with: self.hasZeros && !self.isLeft ? "0" : " ", to: &output)
    }

    private func pad(_ bytes: [UInt8], with character: Unicode.Scalar, to output: inout [UInt8]) {
        let padding = repeatElement(UInt8(ascii: character), count: max(0, self.width - bytes.count))
        if !self.isLeft { output += padding }
        output += bytes
        if self.isLeft { output += padding }
    }
}
