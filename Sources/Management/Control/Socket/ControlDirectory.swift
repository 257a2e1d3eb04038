import DunlinFiles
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

/// A folder with the control sockets of one user's nodes.
package struct ControlDirectory: Equatable {
    package static let suffix = ".sock"
    /// The longest socket path that all systems accept.
    package static let pathBytesMax = 103
    /// The maximum number of sockets listed per folder.
    private static let entriesMax = 1_000
    /// Only root can create folders in `/run`, so this folder's owner can be trusted.
    private static let system = "/run/dunlin"

    /// The folder's path, without a trailing slash.
    package let path: String

    package init(path: String) {
        self.path = path
    }

    /// The usual folders. A node uses the first that works; commands look in all of them.
    package static func standard(environment: [String: String], userID: UInt32) -> [ControlDirectory] {
        var paths = [Self.system]
        if let runtime = environment["XDG_RUNTIME_DIR"], runtime.hasPrefix("/") { paths.append("\(runtime)/dunlin") }
        // Either the command or the node may run without the variables of a login session.
        paths += ["/run/user/\(userID)/dunlin", "/tmp/dunlin-\(userID)"]
        var seen = Set<String>()
        return paths.filter { seen.insert($0).inserted }.map { ControlDirectory(path: $0) }
    }

    package func socket(_ name: String) -> String { "\(self.path)/\(name)\(Self.suffix)" }

    /// Creates the folder if necessary, and checks that no other user can write to it.
    package func prepare(userID: UInt32) throws(ControlFailure) {
        if self.owner == nil {
            do {
                try FileManager.default.createDirectory(
                    atPath: self.path,
                    withIntermediateDirectories: false,
                    attributes: [.posixPermissions: 0o700]
                )
            } catch {
                // Another node that is starting may have just created it.
                if self.owner == nil { throw ControlFailure("cannot create \(self.path): \(Self.reason(error))") }
            }
        }
        try self.validate(userID: userID)
    }

    /// Checks whether `prepare` would succeed, without creating anything.
    package func check(userID: UInt32) throws(ControlFailure) {
        guard self.owner == nil else { return try self.validate(userID: userID) }
        let parent = self.path[..<(self.path.lastIndex(of: "/") ?? self.path.startIndex)]
        guard access("\(parent)/", W_OK | X_OK) == 0 else {
            throw ControlFailure("cannot create \(self.path): \(SocketError.last)")
        }
    }

    private func validate(userID: UInt32) throws(ControlFailure) {
        guard let owner = self.owner, owner.isDirectory else { throw ControlFailure("\(self.path) is not a directory") }
        guard owner.userID == userID else { throw ControlFailure("\(self.path) belongs to another user") }
        guard owner.isClosed else {
            throw ControlFailure("\(self.path) is writable by other users; set its mode to 0700 or 0755")
        }
    }

    /// Whether only this user, root, or the owner that root has chosen for `/run/dunlin` can have put sockets into the
    /// folder.
    package func isTrusted(by userID: UInt32) -> Bool {
        guard let owner = self.owner, owner.isDirectory, owner.isClosed else { return false }
        return owner.userID == userID || owner.userID == 0 || self.path == Self.system
    }

    /// The paths of the sockets in the folder, sorted.
    package var sockets: [String] {
        // This throws if the folder does not exist or may not be read.
        let names = (try? FileManager.default.contentsOfDirectory(atPath: self.path)) ?? []
        return names.filter { $0.hasSuffix(Self.suffix) && !$0.hasPrefix(".") }.sorted().prefix(Self.entriesMax)
            .map { "\(self.path)/\($0)" }
    }

    private struct Owner {
        var userID: UInt32
        var isDirectory: Bool
        /// Whether only the owner may write to the folder.
        var isClosed: Bool
    }

    /// Nil if the path does not exist. A symbolic link is not followed, so it is not a directory.
    private var owner: Owner? {
        guard let facts = FileFacts(self.path) else { return nil }
        let mode = facts.mode ?? 0o777
        return Owner(
            userID: facts.owner.flatMap(UInt32.init(exactly:)) ?? .max,
            isDirectory: facts.kind == .directory,
            isClosed: mode & 0o022 == 0
        )
    }

    /// The system's own text, without Foundation's paraphrase.
    package static func reason(_ error: any Error) -> String {
        guard let underlying = (error as? CocoaError)?.underlying as? POSIXError else { return FileFailure.text(error) }
        return String(cString: strerror(underlying.code.rawValue))
    }
}
