package import Logging
import Support
import Synchronization

/// Reloads files such as certificates, passwords and rules when they change, or on request.
///
/// If a file is invalid, its previous content stays in effect and the error is logged. Reading blocks, so do not call
/// this on an event loop.
package final class FileReloader: Sendable {
    private struct Entry: Sendable {
        var name: String
        /// Where the contents are, for the log.
        var locations: [String]
        var currentStamps: @Sendable () -> [FileStamp]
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
    ///   - name: what the files contain, for the log, such as "password file".
    ///   - reload: reads all the files and applies their content atomically, or throws and changes nothing.
    package func add(_ name: String, files: [String], reload: @escaping @Sendable () throws -> Void) {
        self.add(name, locations: files, stamps: { files.map(FileStamp.init(path:)) }, reload: reload)
    }

    /// Adds certificates and keys that have just been read, from files or from memory.
    package func add(_ name: String, files: [PEMSource], reload: @escaping @Sendable () throws -> Void) {
        var seen: Set<String> = []
        let locations: [String] = files.map(\.description).filter { seen.insert($0).inserted }
        self.add(name, locations: locations, stamps: { files.map(\.stamp) }, reload: reload)
    }

    private func add(
        _ name: String,
        locations: [String],
        stamps: @escaping @Sendable () -> [FileStamp],
        reload: @escaping @Sendable () throws -> Void
    ) {
        let entry = Entry(name: name, locations: locations, currentStamps: stamps, stamps: stamps(), reload: reload)
        self.entries.withLock { $0.append(entry) }
    }

    /// Reads the files that have changed, or all with `always`.
    ///
    /// A file may be partly written, so it is read only after two consecutive checks find it unchanged.
    ///
    /// - Returns: the errors that were logged.
    @discardableResult
    package func check(always: Bool) -> [String] {
        self.entries.withLock { entries in
            var errors: [String] = []
            for index in entries.indices {
                let stamps = entries[index].currentStamps()
                let isSettled = stamps == entries[index].seen
                entries[index].seen = stamps
                guard always || (isSettled && stamps != entries[index].stamps) else { continue }
                // Update the stamps even if reloading fails, so that the same error is logged only once.
                entries[index].stamps = stamps
                let what = "\(entries[index].name) (\(entries[index].locations.joined(separator: ", ")))"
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
