import DunlinFiles
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Asks for the node's data directory, for `node backup`, which reads the files itself.
package struct DataRequest: ControlRequest {
    package static let command = "data"

    package init() {}

    package struct Response: Codable, Equatable, Sendable {
        package var node: String
        /// An absolute path; nil if the node stores nothing.
        package var directory: String?
        /// The directory's device and inode, so that the command can tell whether it sees the same directory as the
        /// node.
        package var place: [Int]?
    }
}

extension DataRequest.Response {
    /// - Parameter data: the configured data directory; nil for none.
    package init(node: String, data: String?) {
        self.node = node
        self.directory = data.map { $0.hasPrefix("/") ? $0 : "\(FileManager.default.currentDirectoryPath)/\($0)" }
        self.place = self.directory.flatMap(Self.place(of:))
    }

    /// Returns the node's data directory, after checking that this process sees the same directory at that path.
    package func found() throws(ControlFailure) -> String {
        guard let directory = self.directory else {
            throw ControlFailure("\(self.node) has no data directory: it was started with --data off")
        }
        guard let place = self.place, place == Self.place(of: directory) else {
            throw ControlFailure(
                """
                the data directory of \(self.node), \(directory), is not accessible from here; if the node runs in a \
                container, run this command inside it
                """
            )
        }
        return directory
    }

    private static func place(of directory: String) -> [Int]? {
        // Follow symbolic links.
        let facts = FileFacts("\(directory)/.")
        guard let device = facts?.device, let file = facts?.inode else { return nil }
        return [device, file]
    }
}
