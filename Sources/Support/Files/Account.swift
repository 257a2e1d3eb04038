#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A user of this host. Switching users affects all threads of the process, so only command-line commands may do it.
package struct Account: Sendable {
    /// The user that runs the node in the container image and under the systemd unit in `deploy`.
    package static let serviceName: String = "dunlin"
    private static let groupsMax: Int = 1024

    package let name: String
    package let userID: UInt32
    package let groupID: UInt32

    /// The real user and the groups of a process whose effective user is root.
    private struct RootIdentity {
        private let realUser: uid_t = getuid()
        private let realGroup: gid_t = getgid()
        private let effectiveGroup: gid_t = getegid()
        private let groups: [gid_t]

        init() {
            var groups = [gid_t](repeating: 0, count: Int(max(0, getgroups(0, nil))))
            let count = getgroups(Int32(groups.count), &groups)
            self.groups = Array(groups.prefix(Int(max(0, count))))
        }

        func restore() {
            let isRestored =
                seteuid(0) == 0 && setreuid(self.realUser, 0) == 0 && setregid(self.realGroup, self.effectiveGroup) == 0
            precondition(isRestored, "the saved user is root")
            // The result is ignored: if this call fails, the switch to the other user did not change the groups either.
            _ = setgroups(numericCast(self.groups.count), self.groups)
        }
    }

    /// - Returns: nil if there is no such user.
    package init?(named name: String) {
        guard let entry = getpwnam(name)?.pointee else { return nil }
        self.name = name
        self.userID = entry.pw_uid
        self.groupID = entry.pw_gid
    }

    /// All groups of the user.
    var groupIDs: [UInt32] {
        #if canImport(Darwin)
        var groups = [Int32](repeating: 0, count: Self.groupsMax)
        #else
        var groups = [gid_t](repeating: 0, count: Self.groupsMax)
        #endif
        var count = Int32(groups.count)
        _ = getgrouplist(self.name, .init(truncatingIfNeeded: self.groupID), &groups, &count)
        return groups.prefix(Int(count)).map { UInt32(truncatingIfNeeded: $0) }
    }

    /// Switches the process to this user and all of the user's groups, until `resign`. Only root may do that.
    package func assume() throws(TextFile.Failure) {
        // Set the user last, because only root may change groups. Set the real user too, because `access` checks that
        // user's permissions. The saved user ID remains root.
        guard initgroups(self.name, .init(truncatingIfNeeded: self.groupID)) == 0, setgid(self.groupID) == 0,
            setreuid(self.userID, 0) == 0, seteuid(self.userID) == 0
        else { throw .system("cannot switch to user \(self.name): \(SystemCallError.last)") }
    }

    /// Runs `body` as this user, and then becomes root again in every respect.
    package func perform<Value>(_ body: () throws -> Value) throws -> Value {
        let root = RootIdentity()
        defer { root.restore() }
        try self.assume()
        return try body()
    }

    /// Runs `body` as this user, and then becomes root again in every respect.
    package func performAsync<Value>(_ body: () async throws -> Value) async throws -> Value {
        let root = RootIdentity()
        defer { root.restore() }
        try self.assume()
        return try await body()
    }

    /// Restores root as the effective user.
    package func resign() throws(TextFile.Failure) {
        guard seteuid(0) == 0 else { throw .last }
    }
}
