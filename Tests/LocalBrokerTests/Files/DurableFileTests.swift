import DunlinFiles
import TestSupport
import Testing

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

@Suite("Durable writes and file locks")
struct DurableFileTests {
    /// The error code of a step, or 0 if it succeeds.
    private func code(_ step: () throws -> Void) -> CInt {
        do {
            try step()
            return 0
        } catch {
            return (error as? SystemCallError)?.code ?? -1
        }
    }

    @Test("writing to a file at an explicit offset does not change where the next sequential write goes")
    func writes() async throws {
        try await TemporaryDirectory.with { directory in
            let file = open("\(directory)/draft", O_WRONLY | O_CREAT | O_CLOEXEC, 0o600)
            defer { close(file) }
            try DurableFile.writeAll(Array("-abc".utf8)[1...], to: file)
            try DurableFile.writeAll("B".utf8, to: file, at: 1)
            try DurableFile.writeAll([UInt8](), to: file)
            try DurableFile.writeAll(repeatElement(UInt8(ascii: "d"), count: 2), to: file)
            try DurableFile.sync(file)
            try DurableFile.move("\(directory)/draft", to: "\(directory)/final")
            try DurableFile.syncDirectory(directory)
            #expect(try TextFile.read("\(directory)/final", bytesMax: 100) == "aBcdd")
            #expect(try TemporaryDirectory.names(directory) == ["final"])
        }
    }

    @Test("a durable write, sync or move that fails reports the system's error code")
    func failures() async throws {
        try await TemporaryDirectory.with { directory in
            let codes: [CInt] = [
                self.code { try DurableFile.writeAll("a".utf8, to: -1) },
                self.code { try DurableFile.sync(-1) },
                self.code { try DurableFile.syncDirectory("\(directory)/missing") },
                self.code { try DurableFile.move("\(directory)/missing", to: "\(directory)/final") },
            ]
            #expect(codes == [EBADF, EBADF, ENOENT, ENOENT])
        }
    }

    @Test(
        "two locks on the same file can be held at the same time only if both are shared locks",
        arguments: [false, true]
    )
    func locks(isShared: Bool) async throws {
        try await TemporaryDirectory.with { directory in
            let first = open(directory, O_RDONLY | O_CLOEXEC)
            defer { close(first) }
            let second = open(directory, O_RDONLY | O_CLOEXEC)
            defer { close(second) }
            if isShared { try FileLock.acquireNow(first, mode: .shared) } else { try FileLock.acquire(first) }
            let exclusive = self.code { try FileLock.acquireNow(second, mode: .exclusive) }
            let shared = self.code { try FileLock.acquireNow(second, mode: .shared) }
            let expected: CInt = isShared ? 0 : EWOULDBLOCK
            #expect(exclusive == EWOULDBLOCK)
            #expect(shared == expected)
        }
    }
}
