import Dispatch
import LocalBroker
package import Logging
import Support
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Keeps alerts across restarts. They have a file of their own, because the database may be what is corrupt.
package final class AlertFile: Sendable {
    package struct Content: Codable, Equatable, Sendable {
        package var losses = LossRecords()
        /// When the active alerts began, by their identities.
        package var starts: [String: String] = [:]
        /// Other nodes' alerts that stay active while those nodes are absent. Nil in a file of release 0.5.0.
        package var peerAlerts: [Alert]?
    }

    private struct State {
        var stored: Content
        var pending: Content?
    }

    /// Nil without a data directory.
    private let path: String?
    private let state: Mutex<State>
    private let queue = DispatchQueue(label: "alerts")

    /// Reads the file, and therefore blocks. A corrupt file raises an alert itself.
    package init(directory: String?, logger: Logger) {
        self.path = directory.map { "\($0)/alerts.json" }
        var content = Content()
        if let path: String = self.path, FileFacts(path) != nil {
            do {
                content = try JSONDecoder().decode(Content.self, from: Data(FileContents.read(path)))
            } catch {
                logger.warning(
                    "cannot read the stored alerts; see the log for earlier losses",
                    metadata: ["file": "\(path)"]
                )
                content.losses.add(
                    StorageSection.Corruption(reason: "the file is unreadable", file: path, kept: 0),
                    at: nil
                )
            }
        }
        self.state = Mutex(State(stored: content))
    }

    package var stored: Content { self.state.withLock { $0.stored } }

    /// Writes the content if it has changed.
    ///
    /// - Returns: false if the write has failed or takes more than two seconds.
    @discardableResult
    package func store(_ content: Content) async -> Bool {
        guard let path else { return true }
        let needsWriter: Bool = self.state.withLock { state in
            (state.stored != content || state.pending != nil) && exchange(&state.pending, with: content) == nil
        }
        if needsWriter { await BlockingWork.run(on: self.queue, waiting: .seconds(2)) { self.writePending(to: path) } }
        return self.stored == content
    }

    private func writePending(to path: String) {
        while let content: Content = self.state.withLock({ $0.pending }) {
            // The storage alerts report a full or failing disk, and the caller tries again.
            let result: Void? = try? AtomicFile.replace(
                path,
                with: String(decoding: JSONEncoder().encode(content), as: UTF8.self)
            )
            self.state.withLock { state in
                if result != nil { state.stored = content }
                if state.pending == content { state.pending = nil }
            }
        }
    }
}
