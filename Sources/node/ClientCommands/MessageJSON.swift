import NIOCore
import Protocol
import Support

/// A message as JSON, with the names that mosquitto gives its parts: `%j` and `%J` of `-F`.
struct MessageJSON {
    /// Whether the payload is itself JSON, and is embedded instead of quoted.
    var isPayloadJSON: Bool
    /// Whether the output is indented over several lines.
    var isPretty: Bool

    func text(of message: PrintedMessage) throws(OutputFormat.Failure) -> String {
        let (content, time) = (message.message, message.time)
        var members: [(String, String)] = [
            (
                "tst",
                "\(time.text("%Y-%m-%dT%H:%M:%S")).\(time.fraction(digits: 6))\(time.text("%z"))".quotedJSON
            ),
            ("topic", content.topic.quotedJSON),
            ("qos", "\(content.qos.rawValue)"),
            ("retain", content.retain ? "1" : "0"),
            ("payloadlen", "\(content.payload.readableBytes)"),
        ]
        if content.qos != .atMostOnce { members.append(("mid", "\(message.packetID)")) }
        let properties = Self.members(of: content.properties)
        if !properties.isEmpty { members.append(("properties", Self.object(properties))) }
        members.append(("payload", try self.payload(of: content)))
        let text = Self.object(members)
        return self.isPretty ? Self.spread(text) : text
    }

    private func payload(of message: Message) throws(OutputFormat.Failure) -> String {
        guard message.payload.readableBytes > 0 else { return "null" }
        guard self.isPayloadJSON else { return message.text.quotedJSON }
        guard JSONSyntax.isValid(Array(buffer: message.payload)) else {
            throw OutputFormat.Failure(description: "the payload on topic \(message.topic) is not valid JSON")
        }
        // Only whitespace is removed, so numbers keep their digits and members their order.
        return Self.withoutBlanks(message.text)
    }

    private static func members(of properties: Properties) -> [(String, String)] {
        var members: [(String, String)] = []
        if !properties.userProperties.isEmpty {
            let pairs = properties.userProperties.map { ($0.name, $0.value.quotedJSON) }
            members.append(("user-properties", self.object(pairs)))
        }
        func add(_ name: String, _ text: String?) {
            if let text { members.append((name, text)) }
        }
        add("content-type", properties.contentType.map(\.quotedJSON))
        add("correlation-data", properties.correlationData.map { String(decoding: $0, as: UTF8.self).quotedJSON })
        add("response-topic", properties.responseTopic.map(\.quotedJSON))
        add("payload-format-indicator", properties.payloadFormatIndicator.map { "\($0)" })
        add("message-expiry-interval", properties.messageExpiryInterval.map { "\($0)" })
        add("subscription-identifier", properties.subscriptionIdentifiers.first.map { "\($0)" })
        return members
    }

    // MARK: Text

    private static func object(_ members: [(String, String)]) -> String {
        "{" + members.map { "\($0.0.quotedJSON):\($0.1)" }.joined(separator: ",") + "}"
    }

    /// Valid JSON without the blanks between its parts.
    private static func withoutBlanks(_ json: String) -> String {
        var text = ""
        self.walk(json) { scalar, isInString in
            if isInString || !" \t\r\n".unicodeScalars.contains(scalar) { text.unicodeScalars.append(scalar) }
        }
        return text
    }

    /// Indents compact, valid JSON as mosquitto does, with one line for each member of an object.
    private static func spread(_ json: String) -> String {
        var text = ""
        // The enclosing brackets. Objects are split over lines, and arrays are not.
        var open: [Unicode.Scalar] = []
        func beginLine() {
            text += "\n" + String(repeating: "\t", count: open.count { $0 == "{" })
        }
        self.walk(json) { scalar, isInString in
            guard !isInString else { return text.unicodeScalars.append(scalar) }
            switch scalar {
            case "{", "[":
                open.append(scalar)
                text.unicodeScalars.append(scalar)
                if scalar == "{" { beginLine() }
            case "}", "]":
                open.removeLast()
                if scalar == "}" { beginLine() }
                text.unicodeScalars.append(scalar)
            case ",":
                text += ","
                if open.last == "{" { beginLine() } else { text += " " }
            case ":": text += ":\t"
            default: text.unicodeScalars.append(scalar)
            }
        }
        return text
    }

    private static func walk(_ json: String, _ body: (Unicode.Scalar, _ isInString: Bool) -> Void) {
        var isInString = false
        var isEscaped = false
        for scalar in json.unicodeScalars {
            let isQuote = scalar == "\"" && !isEscaped
            body(scalar, isInString || isQuote)
            if isQuote { isInString.toggle() }
            isEscaped = isInString && scalar == "\\" && !isEscaped
        }
    }
}
