package import Logging
import Synchronization

/// Collects log output. Each line has the level, the metadata sorted by name, and the message.
package final class LogLines: Sendable {
    private let level: Logger.Level
    private let state = Mutex<[String]>([])

    /// - Parameter level: the lowest level that is recorded.
    package init(level: Logger.Level = .info) {
        self.level = level
    }

    package var lines: [String] { self.state.withLock { $0 } }

    /// The lines that contain all of these strings.
    package func lines(with texts: String...) -> [String] {
        self.lines.filter { line in texts.allSatisfy { line.contains($0) } }
    }

    package func contains(_ text: String) -> Bool { !self.lines(with: text).isEmpty }

    package var logger: Logger { Logger(label: "test", factory: { _ in Handler(log: self, logLevel: self.level) }) }

    private struct Handler: LogHandler {
        let log: LogLines
        var logLevel: Logger.Level
        var metadata: Logger.Metadata = [:]

        subscript(metadataKey key: String) -> Logger.Metadata.Value? {
            get { self.metadata[key] }
            set { self.metadata[key] = newValue }
        }

        func log(event: LogEvent) {
            let metadata = (event.metadata ?? [:]).map { "\($0.key)=\($0.value)" }.sorted().joined(separator: " ")
            self.log.state.withLock { $0.append("\(event.level) \(metadata) \(event.message)") }
        }
    }
}
