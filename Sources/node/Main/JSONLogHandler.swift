import Logging
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Writes each log event as one line of JSON, for `--log-format json`.
struct JSONLogHandler: LogHandler {
    private static let timeStyle: Date.ISO8601FormatStyle = Date.ISO8601FormatStyle(includingFractionalSeconds: true)

    let stream: LogStream
    var logLevel: Logger.Level = .info
    var metadata: Logger.Metadata = [:]

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { self.metadata[key] }
        set { self.metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        var fields: Logger.Metadata = self.metadata
        for (key, value) in event.metadata ?? [:] { fields[key] = value }
        if let error: any Error = event.error { fields["error.message"] = .string(plainDescription(of: error)) }
        self.stream.enqueue(Self.line(level: event.level, message: event.message.description, fields: fields))
    }

    /// Formats an event with the current time and a trailing newline. All field values are strings.
    ///
    /// `JSONEncoder` is not used because it cannot keep the keys in this order.
    static func line(level: Logger.Level, message: String, fields: Logger.Metadata = [:]) -> String {
        var members: [String] = []
        for (key, value) in fields.sorted(by: { $0.key < $1.key }) {
            members.append("\(Self.quoted(key)):\(Self.quoted(value.description))")
        }
        return """
            {"time":"\(Date().formatted(Self.timeStyle))","level":"\(level.rawValue)",\
            "message":\(Self.quoted(message)),"fields":{\(members.joined(separator: ","))}}

            """
    }

    /// Returns a JSON string literal that contains no line breaks or terminal control characters.
    private static func quoted(_ text: String) -> String {
        text.quotedJSON.escapedJSON
    }
}
