import Dunlin
import DunlinControl
import DunlinFiles
import LocalBroker
import Logging
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The data directory of a node without `--data`. Its operator has not chosen it, and may not expect the node to
/// remember anything, so the node says where it is and what it holds.
struct DefaultDataDirectory: Sendable {
    private static let namesMax: Int = 8

    private let path: String
    private let isNew: Bool

    /// Returns nil if the settings name a directory, or turn storage off.
    init?(_ options: StorageOptions) {
        guard options.data == nil, let path: String = options.directory else { return nil }
        self.path = path
        self.isNew = access(path, F_OK) != 0
    }

    /// Creates the directory and its parents.
    func create(logger: Logger) throws(NodeError) {
        do {
            try FileManager.default.createDirectory(
                atPath: self.path,
                withIntermediateDirectories: true,
                attributes: [.posixPermissions: 0o700]
            )
        } catch {
            throw .noDefaultData(
                reason: "cannot create the data directory \(self.path): \(plainDescription(of: error))"
            )
        }
        // A power failure could otherwise remove a new parent, with everything in it.
        if self.isNew { Self.parents(of: self.path).forEach(DurableFile.syncDirectoryIfPossible) }
        logger.notice("storing data in \(self.path) (setting: --data)")
    }

    /// Checks whether `create` would succeed. Changes nothing.
    ///
    /// - Returns: whether the directory exists.
    func check() throws(NodeError) -> Bool {
        let parent: String = Self.parents(of: self.path).last { access($0, F_OK) == 0 || errno != ENOENT } ?? "/"
        guard self.isNew, faccessat(AT_FDCWD, parent, W_OK | X_OK, AT_EACCESS) != 0 else { return !self.isNew }
        throw .noDefaultData(reason: "cannot create the data directory \(self.path): \(SystemCallError.last)")
    }

    /// From the root downwards, each with a trailing slash.
    private static func parents(of path: String) -> [String] {
        path.indices.filter { path[$0] == "/" }.map { String(path[...$0]) }
    }

    /// Adds the alternatives to an error about the directory.
    func explained(_ error: any Error) -> any Error {
        guard let failure = error as? BrokerError, case .cannotStore = failure else { return error }
        return NodeError.noDefaultData(reason: failure.description)
    }

    /// Logs what an earlier run has left, if anything.
    func logContents(of broker: Broker, logger: Logger) async {
        guard !self.isNew else { return }
        let (sessions, retained): (Int, Int) = (await broker.persistentSessionCount(), broker.retainedCountUsage.used)
        let members: [String] = broker.storedMembers.map(\.name).filter { $0 != broker.identity.name }
        guard sessions > 0 || retained > 0 || !members.isEmpty else { return }
        var metadata: Logger.Metadata = ["sessions": "\(sessions)", "retained": "\(retained)"]
        if !members.isEmpty { metadata["members"] = "\(members.prefix(Self.namesMax).joined(separator: ", "))" }
        logger.notice(
            "continuing with the data of an earlier run; to start afresh, stop the node and delete \(self.path)",
            metadata: metadata
        )
    }
}
