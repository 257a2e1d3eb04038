import TestSupport
import Testing

@testable import Dunlin
@testable import DunlinFiles

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

@Suite("Replacing files atomically")
struct AtomicFileTests {
    private static func mode(_ path: String) -> mode_t {
        var status = stat()
        return stat(path, &status) == 0 ? status.st_mode & 0o777 : 0
    }

    /// The file's user ID and group ID.
    private static func owner(_ path: String) -> [UInt32] {
        var status = stat()
        return stat(path, &status) == 0 ? [status.st_uid, status.st_gid] : []
    }

    @Test("an atomically written new file is accessible only to its owner, and no temporary file remains")
    func new() async throws {
        try await TemporaryDirectory.with { directory in
            try AtomicFile.replace("\(directory)/f", with: "content\n")
            #expect(try TextFile.read("\(directory)/f", bytesMax: 100) == "content\n")
            #expect(Self.mode("\(directory)/f") == 0o600)
            #expect(try TemporaryDirectory.names(directory) == ["f"])
        }
    }

    @Test("a group-readable file stays group-readable when it is replaced atomically")
    func mode() async throws {
        try await TemporaryDirectory.with { directory in
            try AtomicFile.replace("\(directory)/f", with: "old")
            #expect(chmod("\(directory)/f", 0o640) == 0)
            try AtomicFile.replace("\(directory)/f", with: "new")
            #expect(try TextFile.read("\(directory)/f", bytesMax: 100) == "new")
            #expect(Self.mode("\(directory)/f") == 0o640)
        }
    }

    @Test("a file that is created atomically in a setgid directory is readable by the directory's group")
    func group() async throws {
        try await TemporaryDirectory.with { directory in
            #expect(chmod(directory, 0o2750) == 0)
            try AtomicFile.replace("\(directory)/f", with: "x")
            #expect(Self.mode("\(directory)/f") == 0o640)
        }
    }

    @Test(
        "an atomic write by root keeps an existing file's owner, and gives a new file the directory's owner",
        .enabled(if: geteuid() == 0, "only root may give files away")
    )
    func owner() async throws {
        try await TemporaryDirectory.with { directory in
            #expect(chown(directory, 4321, 4322) == 0)
            try AtomicFile.replace("\(directory)/f", with: "x")
            #expect(Self.owner("\(directory)/f") == [4321, 4322])
            #expect(chown("\(directory)/f", 5321, 5322) == 0)
            try AtomicFile.replace("\(directory)/f", with: "y")
            #expect(Self.owner("\(directory)/f") == [5321, 5322])
        }
    }

    @Test("an atomic write to a dangling symbolic link creates a file that only its owner can access")
    func danglingLink() async throws {
        try await TemporaryDirectory.with { directory in
            #expect(symlink("\(directory)/nowhere", "\(directory)/f") == 0)
            try AtomicFile.replace("\(directory)/f", with: "x")
            #expect(Self.mode("\(directory)/f") == 0o600)
        }
    }

    @Test("an atomic replacement through a symbolic link keeps the link and replaces its target")
    func link() async throws {
        try await TemporaryDirectory.with { directory in
            try AtomicFile.replace("\(directory)/real", with: "old")
            #expect(symlink("\(directory)/real", "\(directory)/link") == 0)
            try AtomicFile.replace("\(directory)/link", with: "new")
            #expect(try TextFile.read("\(directory)/real", bytesMax: 100) == "new")
            #expect(try TemporaryDirectory.names(directory) == ["link", "real"])
        }
    }

    @Test("a failed atomic file replacement throws and leaves no temporary file")
    func failure() async throws {
        try await TemporaryDirectory.with { directory in
            #expect(throws: TextFile.Failure.self) { try AtomicFile.replace("\(directory)/no/f", with: "x") }
            try AtomicFile.replace("\(directory)/f", with: "old")
            #expect(mkdir("\(directory)/d", 0o700) == 0)
            #expect(throws: TextFile.Failure.self) { try AtomicFile.replace("\(directory)/d", with: "x") }
            #expect(try TemporaryDirectory.names(directory) == ["d", "f"])
            rmdir("\(directory)/d")
        }
    }

    @Test("an atomic file change holds a lock on the directory until it is finished")
    func lock() async throws {
        try await TemporaryDirectory.with { directory in
            let other = open(directory, O_RDONLY)
            defer { close(other) }
            try AtomicFile.withLock("\(directory)/f") {
                #expect(flock(other, LOCK_EX | LOCK_NB) == -1)
            }
            #expect(flock(other, LOCK_EX | LOCK_NB) == 0)
        }
    }

    @Test("reading a text file fails if it is too large, is a directory or is binary")
    func unreadable() async throws {
        try await TemporaryDirectory.with { directory in
            try AtomicFile.replace("\(directory)/f", with: "0123456789")
            #expect(throws: TextFile.Failure.self) { try TextFile.read("\(directory)/f", bytesMax: 9) }
            #expect(throws: TextFile.Failure.self) { try TextFile.read(directory, bytesMax: 9) }
            #expect(throws: TextFile.Failure.self) { try TextFile.read("/bin/sh", bytesMax: 100_000_000) }
        }
    }
}
