import Logging

/// Logs to a `LogStream` at the level and in the format that the stream has at the time.
struct NodeLogHandler: LogHandler {
    private let stream: LogStream
    private var text: StreamLogHandler
    /// This logger's own minimum level, with which it can log fewer lines than the stream's level allows.
    private var levelMin: Logger.Level = .trace

    init(label: String, stream: LogStream) {
        self.stream = stream
        self.text = StreamLogHandler(label: label, stream: stream)
    }

    var logLevel: Logger.Level {
        get { self.levelMin == .trace ? self.stream.level : max(self.levelMin, self.stream.level) }
        set { self.levelMin = newValue }
    }

    var metadata: Logger.Metadata {
        get { self.text.metadata }
        set { self.text.metadata = newValue }
    }

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { self.text[metadataKey: key] }
        set { self.text[metadataKey: key] = newValue }
    }

    func log(event: LogEvent) {
        // The API and the web console read the text form in either format.
        self.text.log(event: event)
        if self.stream.format == .json {
            JSONLogHandler(stream: self.stream, metadata: self.metadata).log(event: event)
        }
    }
}
