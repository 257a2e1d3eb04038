import ArgumentParser
import Dunlin
import DunlinControl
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

/// What a command publishes: one of these.
struct PayloadArguments: ParsableArguments {
    @Option(
        name: [.customShort("m"), .customLong("message")],
        parsing: .unconditional,
        help: ArgumentHelp("This text.", valueName: "text")
    )
    var message: String?

    @Option(
        name: [.customShort("f"), .customLong("file")],
        parsing: .unconditional,
        help: ArgumentHelp("What a file holds.", valueName: "file")
    )
    var file: FilePath?

    @Flag(name: [.customShort("s"), .customLong("stdin-file")], help: "All of standard input, as one message.")
    var isWholeInput = false

    @Flag(
        name: [.customShort("n"), .customLong("null-message")],
        help: "Nothing: with -r that deletes the retained message."
    )
    var isEmpty = false

    /// How many of them were given.
    var count: Int {
        [self.message != nil, self.file != nil, self.isWholeInput, self.isEmpty].count { $0 }
    }

    /// - Throws: an error that says why it cannot be read.
    func read() throws -> ByteBuffer {
        if let message { return ByteBuffer(string: message) }
        if let file {
            do {
                return ByteBuffer(bytes: try Data(contentsOf: URL(fileURLWithPath: file.path)))
            } catch {
                throw ValidationError("\(file.path) cannot be read: \(FileFailure.text(error))")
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
