import Foundation
import TestSupport
import Testing

@testable import DunlinFiles
@testable import LocalBroker

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

@Suite("Reading special files")
struct FileContentsTests {
    @Test(
        "the error for a file that cannot be read states the cause",
        arguments: [
            ("/", "Is a directory"), ("/no such file", "No such file"), ("/dev/zero", "larger than 100000 bytes"),
        ]
    )
    func unreadable(path: String, reason: String) {
        #expect { try FileContents.read(path, bytesMax: 100_000) } throws: { "\($0)".contains(reason) }
    }

    @Test("reading /dev/null returns no bytes and no error")
    func empty() throws {
        #expect(try FileContents.read("/dev/null") == [])
    }

    /// Runs a test with the path of a named pipe, which the test opens for reading.
    private func withPipe(_ body: (String) async throws -> Void) async throws {
        try await TestFiles.run { files in
            let path = files.directory + "pipe"
            try #require(mkfifo(path, 0o600) == 0)
            try await body(path)
        }
    }

    @Test("a named pipe is read to its end, even if the writer opens it after the reader")
    func pipe() async throws {
        try await self.withPipe { path in
            let writer = Thread {
                // This blocks until the reader opens the pipe.
                let descriptor = open(path, O_WRONLY)
                _ = [UInt8]("alice".utf8).withUnsafeBytes { write(descriptor, $0.baseAddress, $0.count) }
                close(descriptor)
            }
            writer.start()
            let content = try FileContents.read(path)
            #expect(content == Array("alice".utf8))
        }
    }

    @Test("reading a named pipe fails instead of blocking if the writer closes it without writing")
    func emptyPipe() async throws {
        try await self.withPipe { path in
            let writer = Thread { close(open(path, O_WRONLY)) }
            writer.start()
            #expect { try FileContents.read(path) } throws: { "\($0)".contains("the pipe is empty") }
        }
    }
}
