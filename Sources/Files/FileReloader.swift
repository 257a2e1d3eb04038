package import Logging
import Support
import Synchronization

/// Reads files again when they change, or on request: certificates, passwords, rules.
///
/// If a file is wrong, its earlier content stays in force, and the log says so. Reading blocks, so call this on a
/// thread that may.
package final class FileReloader: Sendable {
    private struct Entry: Sendable {
        var name: String
        var files: [String]
        var stamps: [FileStamp]
        /// A change that the last check found and the next one must confirm.
        var seen: [FileStamp]?
        var reload: @Sendable () throws -> Void
    }

    private let entries = Mutex<[Entry]>([])
    private let logger: Logger

    package init(logger: Logger) {
        self.logger = logger
    }

    /// Adds files that have just been read.
    ///
    /// - Parameters:
    ///   - name: what they contain, for the log: "password file".
    ///   - reload: reads all of them and puts the content in force as a whole, or throws and changes nothing.
    package func add(_ name: String, files: [String], reload: @escaping @Sendable () throws -> Void) {
        let entry = Entry(name: name, files: files, stamps: files.map(FileStamp.init), reload: reload)
        self.entries.withLock { $0.append(entry) }
    }

    /// Reads the files that have changed, or all with `always`.
    ///
    /// A file may still be being written. So it is read only when two checks in a row find it the same.
    ///
    /// - Returns: the errors that were logged.
    @discardableResult
    package func check(always: Bool) -> [String] {
        self.entries.withLock { entries in
            var errors: [String] = []
            for index in entries.indices {
                let stamps = entries[index].files.map(FileStamp.init)
                let isSettled = stamps == entries[index].seen
                entries[index].seen = stamps
                guard always || (isSettled && stamps != entries[index].stamps) else { continue }
                // Also after a failure, so that the same error is logged only once.
                entries[index].stamps = stamps
                let what = "\(entries[index].name) (\(entries[index].files.joined(separator: ", ")))"
                do {
                    try entries[index].reload()
                    self.logger.notice("reloaded \(what)")
                } catch {
                    let text: String =
                        "cannot reload \(what); keeping the previous version: \(plainDescription(of: error))"
                    self.logger.error("\(text)")
                    errors.append(text)
                }
            }
            return errors
        }
    }
}
