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

@Suite("Reading what is no ordinary file")
struct FileContentsTests {
    @Test(
        "what cannot be read is told",
        arguments: [
            ("/", "Is a directory"), ("/no such file", "No such file"), ("/dev/zero", "larger than 100000 bytes"),
        ]
    )
    func unreadable(path: String, reason: String) {
        #expect { try FileContents.read(path, bytesMax: 100_000) } throws: { "\($0)".contains(reason) }
    }

    @Test("an empty file is empty")
    func empty() throws {
        #expect(try FileContents.read("/dev/null") == [])
    }

    /// Runs a test with a pipe that has a name, whose reading end the test opens.
    private func withPipe(_ body: (String) async throws -> Void) async throws {
        try await TestFiles.run { files in
            let path = files.directory + "pipe"
            try #require(mkfifo(path, 0o600) == 0)
            try await body(path)
        }
    }

    @Test("a pipe is read to its end, also when its writer comes later")
    func pipe() async throws {
        try await self.withPipe { path in
            let writer = Thread {
                // It opens when somebody reads.
                let descriptor = open(path, O_WRONLY)
                _ = [UInt8]("alice".utf8).withUnsafeBytes { write(descriptor, $0.baseAddress, $0.count) }
                close(descriptor)
            }
            writer.start()
            let content = try FileContents.read(path)
            #expect(content == Array("alice".utf8))
        }
    }

    @Test("a pipe that nothing comes out of is an error, and does not hold anybody up")
    func emptyPipe() async throws {
        try await self.withPipe { path in
            let writer = Thread { close(open(path, O_WRONLY)) }
            writer.start()
            #expect { try FileContents.read(path) } throws: { "\($0)".contains("the pipe is empty") }
        }
    }
}
