import ArgumentParser
import DunlinClient
import NIOCore
import Protocol
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// How `node sub` and `node rr` print messages.
struct PrintingArguments: ParsableArguments {
    @Flag(name: [.customShort("v"), .customLong("verbose")], help: "Print the topic before the message.")
    var isVerbose = false

    @Flag(name: .customShort("N"), help: "Do not print a newline after each message.")
    var hasNoLineEnd = false

    @Option(
        name: .customShort("F"),
        parsing: .unconditional,
        help: ArgumentHelp(
            """
            Output format: %t topic, %p payload, %x hex payload, %l length, %q QoS, %r retain flag, %j message as \
            JSON, %I timestamp, @H:@M:@S time fields. See docs/reference/client-commands.md for the full list.
            """,
            valueName: "format"
        )
    )
    var format: String?

    @Flag(help: "Pretty-print JSON output.")
    var pretty = false

    @Option(
        name: .customShort("W"),
        parsing: .unconditional,
        help: ArgumentHelp("Exit with status 27 after this many seconds.", valueName: "seconds"),
        transform: TimeValue.parseSeconds
    )
    var timeout: Int?

    @Flag(name: .customShort("R"), help: "Do not print retained messages.")
    var skipsRetained = false

    func validate() throws {
        if let timeout, timeout < 1 { throw ValidationError("-W must be at least 1 second") }
        _ = try self.outputFormat
    }

    private var outputFormat: OutputFormat? {
        get throws {
            do {
                return try self.format.map { try OutputFormat($0, isPretty: self.pretty) }
            } catch {
                throw ValidationError("\(error)")
            }
        }
    }

    func printer() throws -> MessagePrinter {
        MessagePrinter(format: try self.outputFormat, isVerbose: self.isVerbose, hasLineEnd: !self.hasNoLineEnd)
    }
}

/// Writes messages to standard output.
struct MessagePrinter {
    /// Output is buffered up to this size while more messages are available.
    private static let waitingMax = 64 * 1024

    var format: OutputFormat?
    var isVerbose = false
    var hasLineEnd = true
    private(set) var output: [UInt8] = []

    init(format: OutputFormat?, isVerbose: Bool, hasLineEnd: Bool) {
        self.format = format
        self.isVerbose = isVerbose
        self.hasLineEnd = hasLineEnd
    }

    /// - Throws: the failure of a field that cannot be printed.
    mutating func add(_ message: Message, packetID: UInt16 = 0) throws(OutputFormat.Failure) {
        if let format {
            defer { if self.hasLineEnd { self.output.append(UInt8(ascii: "\n")) } }
            let message = PrintedMessage(message: message, packetID: packetID, time: .now)
            return try format.print(message, to: &self.output)
        }
        let isEmpty = message.payload.readableBytes == 0
        if self.isVerbose {
            // An empty payload is printed as "(null)", to distinguish it from a space. Without line endings, the whole
            // message is omitted.
            if isEmpty, !self.hasLineEnd { return }
            self.output += message.topic.utf8
            self.output.append(UInt8(ascii: " "))
            if isEmpty { self.output += "(null)".utf8 }
        } else if isEmpty {
            return
        }
        message.payload.withUnsafeReadableBytes { self.output.append(contentsOf: $0) }
        if self.hasLineEnd { self.output.append(UInt8(ascii: "\n")) }
    }

    /// Writes the buffered output.
    ///
    /// - Parameter isMoreComing: whether a small amount of output may wait for the next message.
    /// - Returns: false if the write failed, as when the pipe is closed.
    mutating func flush(isMoreComing: Bool = false) -> Bool {
        guard !isMoreComing || self.output.count >= Self.waitingMax else { return true }
        var written = 0
        while written < self.output.count {
            let count = self.output.withUnsafeBytes { bytes in
                Platform.write(STDOUT_FILENO, bytes.baseAddress.map { $0 + written }, bytes.count - written)
            }
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return false }
            written += count
        }
        self.output.removeAll(keepingCapacity: true)
        return true
    }
}
