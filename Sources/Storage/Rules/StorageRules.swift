/// Tests an application's own `Storage` against all that a broker relies on.
///
/// ```swift
/// @Test func rules() async throws {
///     try await StorageRules.check { try await MyStorage.open(path) }
/// }
/// ```
public enum StorageRules {
    /// What is wrong with a storage.
    public struct Broken: Error, CustomStringConvertible {
        /// A sentence for each rule that is broken, which says what must be.
        public var rules: [String]

        /// All sentences, each on a line of its own.
        public var description: String {
            "this storage does not meet the broker's requirements:" + self.rules.map { "\n- \($0)" }.joined()
        }
    }

    /// Puts values into a storage, reads, changes and deletes them, closes it, and opens it again. Takes some seconds.
    ///
    /// What only a loss of power shows is not tested: whether a durable write waits for the disk.
    ///
    /// - Parameters:
    ///   - outlivesClosing: false for a storage that forgets everything when it is closed.
    ///   - open: opens the storage. It must be empty at first, and is left empty. After `close` this is called again, and
    ///     must open the same one.
    /// - Throws: `Broken` with all rules that are broken, or the error of the first `open`.
    public static func check(outlivesClosing: Bool = true, _ open: () async throws -> any Storage) async throws {
        var exam = StorageExam(try await open())
        await exam.checkAll()
        if outlivesClosing { await exam.checkReopening(open) }
        await exam.close()
        guard exam.broken.isEmpty else { throw Broken(rules: exam.broken) }
    }
}
