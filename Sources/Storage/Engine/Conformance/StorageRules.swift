/// Conformance checks for a custom `Storage` implementation.
///
/// ```swift
/// @Test func rules() async throws {
///     try await StorageRules.check { try await MyStorage.open(path) }
/// }
/// ```
public enum StorageRules {
    /// An error that lists the requirements that a storage violates.
    public struct Broken: Error, CustomStringConvertible {
        /// A description of each violated requirement.
        public var rules: [String]

        /// The violated requirements, one per line.
        public var description: String {
            "this storage does not meet the broker's requirements:" + self.rules.map { "\n- \($0)" }.joined()
        }
    }

    /// Checks a storage by writing, reading and deleting values, and by reopening it.
    ///
    /// The check cannot test durability across a power failure.
    ///
    /// - Parameter outlivesClosing: Pass `false` for a storage that loses its contents when closed.
    /// - Parameter open: Opens the same storage on every call. It must be empty initially, and is left empty.
    /// - Throws: `Broken` with all violations, or the error from the first call to `open`.
    public static func check(outlivesClosing: Bool = true, _ open: () async throws -> any Storage) async throws {
        var run = StorageConformanceRun(try await open())
        await run.checkAll()
        if outlivesClosing { await run.checkReopening(open) }
        await run.close()
        guard run.broken.isEmpty else { throw Broken(rules: run.broken) }
    }
}
