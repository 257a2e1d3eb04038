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

/// Chooses the permissions with which a command uses a path, so that the service's user cannot misuse those of root.
///
/// Whoever can write to a directory can replace anything in it with a link, at any moment, so checking for links first
/// would not help. If a path leads through a directory that the service's user can write to, root therefore uses it as
/// that user. A link then reaches only what the user could reach anyway. The choice cannot be raced, because it depends
/// only on the part of the path that the user cannot change. A process that is not root keeps its own permissions.
package struct PathAccess: Sendable {
    /// The permissions of the process itself.
    package static let own: PathAccess = PathAccess(account: nil)
    /// Linux follows at most this many symbolic links in one path.
    private static let linksMax: Int = 40

    private let account: Account?

    /// Whether root uses the path as the service's user.
    package var isRestricted: Bool { self.account != nil }

    private init(account: Account?) {
        self.account = account
    }

    /// The permissions for opening or creating a path.
    package init(to path: String) {
        self.init(account: Self.serviceUser(controlling: path, includingContent: false))
    }

    /// The permissions for the entries of a directory.
    package init(inside directory: String) {
        self.init(account: Self.serviceUser(controlling: directory, includingContent: true))
    }

    /// Whether this process is root, and the service's user owns a file or directory or can change it. Root must then
    /// take no settings from it.
    package static func isUntrusted(_ path: String) -> Bool {
        guard let account = Self.serviceUser else { return false }
        // Check the owner too, because a file of the service's user may have been copied, with its owner, to a place
        // that the user cannot reach.
        return FileFacts(path)?.owner == Int(account.userID)
            || Self.serviceUser(controlling: path, includingContent: true) != nil
    }

    /// Reads a file whose path may be under the control of the service's user.
    package static func read(_ path: String, bytesMax: Int = FileContents.bytesMax) throws -> [UInt8] {
        try PathAccess(to: path).perform { try FileContents.read(path, bytesMax: bytesMax) }
    }

    /// Runs `connect` with the permissions for a socket, and passes it the path to connect to.
    ///
    /// Root keeps its own permissions for a socket that it has itself created below a directory that the service's user
    /// can write to, as a node that runs as root does. The user cannot create a socket that belongs to root, and links
    /// to root's other sockets do not count.
    package static func reach<Value>(socket path: String, _ connect: (String) throws -> Value) throws -> Value {
        let permissions = PathAccess(to: path)
        #if os(Linux)
        // This is O_PATH, which Swift does not import. The descriptor keeps naming the same file if the path changes.
        let pathOnly: CInt = 0o10_000_000
        let descriptor: CInt = permissions.isRestricted ? open(path, pathOnly | O_CLOEXEC) : -1
        if descriptor >= 0 {
            defer { close(descriptor) }
            let pinned = "/proc/self/fd/\(descriptor)"
            var status = stat()
            // The location is read after the number of links, so that a hard link cannot be removed unnoticed.
            if fstat(descriptor, &status) == 0, status.st_uid == 0, status.st_nlink == 1,
                let location = try? FileManager.default.destinationOfSymbolicLink(atPath: pinned),
                !location.hasSuffix(" (deleted)"), PathAccess(to: location).isRestricted
            {
                return try connect(pinned)
            }
        }
        #endif
        return try permissions.perform { try connect(path) }
    }

    /// Runs `body` with these permissions. Files that it opens remain usable afterwards.
    package func perform<Value>(_ body: () throws -> Value) throws -> Value {
        guard let account = self.account else { return try body() }
        return try account.perform(body)
    }

    /// Nil if there is no such user, or if this process is not root.
    private static var serviceUser: Account? {
        guard geteuid() == 0, let account = Account(named: Account.serviceName), account.userID != 0 else { return nil }
        return account
    }

    /// Resolves a path as the kernel does, up to the first step that the service's user controls.
    ///
    /// - Parameter includingContent: whether it also counts if the user can write to the file or directory itself.
    /// - Returns: that user; nil if there is no such step, or if this process is not root.
    private static func serviceUser(controlling path: String, includingContent: Bool) -> Account? {
        guard let account = Self.serviceUser else { return nil }
        let permissions = UserPermissions(user: Int(account.userID), groups: account.groupIDs.map(Int.init))
        var remaining = Self.names(in: path)
        if path.utf8.first != UInt8(ascii: "/") {
            remaining = Self.names(in: FileManager.default.currentDirectoryPath) + remaining
        }
        // The entries from the root directory to the current position. None of them is a link.
        var trail: [(path: String, facts: FileFacts)] = []
        var isReachable: Bool { trail.dropLast().allSatisfy { permissions.canEnter($0.facts) } }
        var links = 0
        while !remaining.isEmpty, links <= Self.linksMax {
            let name = remaining.removeFirst()
            let next = "\(trail.last?.path ?? "")/\(name)"
            let facts = FileFacts(next)
            if let parent = trail.last?.facts, isReachable, permissions.canReplace(facts, in: parent) { return account }
            guard let facts else { return nil }
            if name == ".." {
                _ = trail.popLast()
            } else if facts.kind == .symbolicLink {
                let target = (try? FileManager.default.destinationOfSymbolicLink(atPath: next)) ?? ""
                if target.utf8.first == UInt8(ascii: "/") { trail = [] }
                remaining = Self.names(in: target) + remaining
                links += 1
            } else {
                trail.append((next, facts))
            }
        }
        guard includingContent, let last = trail.last?.facts, isReachable else { return nil }
        return permissions.canChange(last) ? account : nil
    }

    private static func names(in path: String) -> [String] {
        path.utf8.split(separator: UInt8(ascii: "/")).map { String(decoding: $0, as: UTF8.self) }.filter { $0 != "." }
    }
}

/// What a user may do, according to the owners and modes of files. An owner may do anything, by changing the mode.
private struct UserPermissions {
    let user: Int
    let groups: [Int]

    func canEnter(_ directory: FileFacts) -> Bool { self.has(0o1, for: directory) }

    /// A sticky directory, such as `/tmp`, does not count, because each of its entries is protected by its own owner.
    func canChange(_ file: FileFacts) -> Bool {
        let isSticky = file.kind == .directory && (file.mode ?? 0) & 0o1000 != 0
        return file.owner == self.user || !isSticky && self.has(0o2, for: file)
    }

    /// - Parameter entry: nil if it does not exist.
    func canReplace(_ entry: FileFacts?, in directory: FileFacts) -> Bool {
        self.canChange(directory) || self.has(0o2, for: directory) && entry?.owner == self.user
    }

    private func has(_ permission: Int, for file: FileFacts) -> Bool {
        let isInGroup = file.group.map(self.groups.contains) == true
        return file.owner == self.user || (file.mode ?? 0) & (isInGroup ? permission << 3 : permission) != 0
    }
}
