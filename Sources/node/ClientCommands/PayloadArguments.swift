import ArgumentParser
import DunlinFiles
import NIOCore
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The mutually exclusive options that supply the payload.
struct PayloadArguments: ParsableArguments {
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
                return ByteBuffer(bytes: try Data(contentsOf: URL(fileURLWithPath: file.path)))
            } catch {
                throw ValidationError("cannot read \(file.path): \(FileFailure.text(error))")
            }
        }
        guard self.isWholeInput else { return ByteBuffer() }
        var input = ByteBuffer()
        while true {
            let count = input.writeWithUnsafeMutableBytes(minimumWritableBytes: 64 * 1024) {
                max(0, Platform.read(STDIN_FILENO, $0.baseAddress, $0.count))
            }
            if count == 0 { return input }
        }
    }
}
