import ArgumentParser
import DunlinFiles
import NIOCore
import Protocol
import Support

/// The mutually exclusive options that supply the payload.
struct PayloadArguments: ParsableArguments {
    static let bytesMax: Int = VariableByteInteger.max

    @Option(
        name: [.customShort("m"), .customLong("message")],
        parsing: .unconditional,
        help: ArgumentHelp("Send this text as the payload.", valueName: "text")
    )
    var message: String?

    @Option(
        name: [.customShort("f"), .customLong("file")],
        parsing: .unconditional,
        help: ArgumentHelp("Send the contents of this file as the payload.", valueName: "file")
    )
    var file: FilePath?

    @Flag(name: [.customShort("s"), .customLong("stdin-file")], help: "Send all of standard input as one message.")
    var isWholeInput = false

    @Flag(
        name: [.customShort("n"), .customLong("null-message")],
        help: "Send an empty payload. With pub -r, this deletes the retained message."
    )
    var isEmpty = false

    /// The number of payload options that were given.
    var count: Int {
        [self.message != nil, self.file != nil, self.isWholeInput, self.isEmpty].count { $0 }
    }

    /// - Throws: an error that says why the payload file cannot be read.
    func read() throws -> ByteBuffer {
        if let message { return ByteBuffer(bytes: ArgumentBytes.decode(message)) }
        if let file {
            do {
                return ByteBuffer(bytes: try FileContents.read(file.path, bytesMax: Self.bytesMax))
            } catch {
                throw ValidationError("cannot read \(file.path): \(error)")
            }
        }
        var input = ByteBuffer()
        while self.isWholeInput, input.writeImmutableBuffer(try StandardInput.read()) > 0 {
            guard input.readableBytes <= Self.bytesMax else {
                throw ValidationError("standard input is larger than MQTT's limit of \(Self.bytesMax) bytes")
            }
        }
        return input
    }
}
