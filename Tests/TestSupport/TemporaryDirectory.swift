import Foundation

/// A directory for one test, which is removed with its contents afterwards.
///
/// It is always in `/tmp`, regardless of the system's temporary directory, because the path of a Unix socket must be
/// short.
package enum TemporaryDirectory {
    package static func with<Value>(_ body: (String) async throws -> Value) async throws -> Value {
        let path = "/tmp/dunlin-test.\(UUID().uuidString.prefix(8))"
        // Creating the directory fails if it already exists, so no two tests share one.
        try FileManager.default.createDirectory(
            atPath: path,
            withIntermediateDirectories: false,
            attributes: [.posixPermissions: 0o700]
        )
        // A failure to clean up is harmless.
        defer { try? FileManager.default.removeItem(atPath: path) }
        return try await body(path)
    }

    /// The sorted names of a directory's entries.
    package static func names(_ directory: String) throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: directory).sorted()
    }
}

/// A directory that a test writes files into.
package struct TestFiles {
    /// The directory's path, which ends with a slash.
    package let directory: String

    package init(directory: String) {
        self.directory = directory
    }

    package static func run(_ body: (TestFiles) async throws -> Void) async throws {
        try await TemporaryDirectory.with { try await body(TestFiles(directory: $0 + "/")) }
    }

    /// Replaces the file atomically, and returns its path.
    @discardableResult
    package func write(_ name: String, _ text: String) throws -> String {
        try self.write(name, Array(text.utf8))
    }

    @discardableResult
    package func write(_ name: String, _ bytes: [UInt8]) throws -> String {
        try Data(bytes).write(to: URL(fileURLWithPath: self.directory + name), options: .atomic)
        return self.directory + name
    }
}
