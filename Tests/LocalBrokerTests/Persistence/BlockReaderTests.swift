#if os(Linux)
import DunlinFiles
import Foundation
import Testing

@testable import DunlinStorage

@Suite("Reading files block by block")
struct BlockReaderTests {
    private static let counters = "/proc/thread-self/io"

    private func writtenBytes() throws -> Int {
        let lines = try FileContents.readText(Self.counters).split(separator: "\n")
        let line = try #require(lines.first { $0.hasPrefix("write_bytes:") })
        return try #require(Int(line.split(separator: " ")[1]))
    }

    @Test(
        "verifying the change log against the disk does not more than triple the bytes that later appends write",
        .enabled(if: FileManager.default.fileExists(atPath: Self.counters))
    )
    func appendsAfterCheck() throws {
        let directory = FileManager.default.temporaryDirectory.appendingPathComponent(UUID().uuidString).path
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: false)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        let file = try ChangeFile.create(in: directory)
        try file.zero(0..<262_144)
        try file.sync()
        func append() throws -> Int {
            let start = try self.writtenBytes()
            for index in 0..<32 {
                try file.write([1], at: index * 8_192)
                try file.sync()
            }
            return try self.writtenBytes() - start
        }
        let before = try append()
        #expect(try BlockReader.open(ChangeFile.path(in: directory))?.matchesCache() == true)
        #expect(try append() <= 3 * before)
    }
}
#endif
