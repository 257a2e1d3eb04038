import Dispatch
import Dunlin
import DunlinControl
import Logging
import Support
import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Writes the log from a queue, so that a slow reader blocks no event loop. If the queue is full, lines are dropped,
/// and a later line reports how many.
final class LogStream: TextOutputStream, Sendable {
    /// The maximum number of queued bytes.
    static let waitingMax = 1024 * 1024

    private struct State {
        var waitingBytes = 0
        var droppedLines = 0
        /// The log file, which replaces `descriptor` while it is set. It is changed only on `queue`.
        var file: Int32?
    }

    /// The latest lines, for the HTTP API and the web console.
    let recent = RecentEvents.makeLines()
    private let isJSON: Atomic<Bool>
    /// The index of the lowest level that is logged, in `levels`. Each log statement reads it.
    private let levelIndex: Atomic<Int> = Atomic(0)
    private static let levels: [Logger.Level] = Logger.Level.allCases
    private let descriptor: Int32
    private let state = Mutex(State())
    private let queue = DispatchQueue(label: "dunlin.log")

    init(_ descriptor: Int32, format: LogFormat = .text, level: Logger.Level = .info) {
        self.descriptor = descriptor
        self.isJSON = Atomic(false)
        self.set(format, level)
    }

    var format: LogFormat { self.isJSON.load(ordering: .relaxed) ? .json : .text }

    var level: Logger.Level { Self.levels[self.levelIndex.load(ordering: .relaxed)] }

    /// Sets the format and the level, including for existing loggers.
    func set(_ format: LogFormat, _ level: Logger.Level) {
        self.isJSON.store(format == .json, ordering: .relaxed)
        self.levelIndex.store(Self.levels.firstIndex(of: level) ?? 0, ordering: .relaxed)
    }

    /// Accepts a text line. It is added to `recent` in either format, because the API and web console expect text.
    func write(_ line: String) {
        let line = Self.escaped(line)
        self.recent.add(line.last == "\n" ? String(line.dropLast()) : line, bytes: line.utf8.count)
        if self.format == .text { self.enqueue(line) }
    }

    /// Queues a formatted and escaped line for output.
    func enqueue(_ line: String) {
        let text = self.state.withLock { state -> String? in
            guard state.waitingBytes + line.utf8.count <= Self.waitingMax else {
                state.droppedLines += 1
                return nil
            }
            let text = state.droppedLines == 0 ? line : self.droppedLinesWarning(count: state.droppedLines) + line
            state.droppedLines = 0
            state.waitingBytes += text.utf8.count
            return text
        }
        guard let text else { return }
        self.queue.async {
            Output.write(text, to: self.state.withLock(\.file) ?? self.descriptor)
            self.state.withLock { $0.waitingBytes -= text.utf8.count }
        }
    }

    private func droppedLinesWarning(count: Int) -> String {
        let message: String = "\(count) log lines were dropped; the log reader is too slow"
        switch self.format {
        case .text: return message + "\n"
        case .json: return JSONLogHandler.line(level: .warning, message: message)
        }
    }

    /// Sends later lines to this file. If it cannot be opened, the destination is unchanged.
    ///
    /// - Parameter file: nil to return to the original descriptor.
    func continueIn(_ file: LogFile?) throws(NodeError) {
        let opened: Int32? = try file?.openForAppending()
        self.queue.async {
            if let earlier = self.state.withLock({ exchange(&$0.file, with: opened) }) { close(earlier) }
        }
    }

    /// Escapes names, tags and reasons from other nodes: they must not look like lines of this node's log, nor control
    /// the reader's terminal.
    private static func escaped(_ line: String) -> String {
        let content = line.last == "\n" ? line.dropLast() : line[...]
        guard content.utf8.contains(where: { $0 < 0x20 || $0 >= 0x7f }) else { return line }
        return String(content).escaped + "\n"
    }

    /// Waits until all lines are written, but at most a second, because the reader may have stopped.
    func finish() {
        let isDone = DispatchSemaphore(value: 0)
        self.queue.async { isDone.signal() }
        _ = isDone.wait(timeout: .now() + .seconds(1))
    }
}
