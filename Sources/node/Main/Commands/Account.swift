import Dunlin

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A user of this host.
struct Account {
    /// The user who runs the node in the container image, and with the unit in `deploy`.
    static let serviceName = "dunlin"

    let name: String
    let userID: uid_t
    let groupID: gid_t

    /// - Returns: nil if there is no such user.
    init?(named name: String) {
        guard let entry = getpwnam(name)?.pointee else { return nil }
        self.name = name
        self.userID = entry.pw_uid
        self.groupID = entry.pw_gid
    }

    /// Switches the process to this user and all of the user's groups, until `resign`. Only root may do that.
    func assume() throws(TextFile.Failure) {
        #if canImport(Glibc)
        let group = self.groupID
        #else
        let group = Int32(bitPattern: self.groupID)
        #endif
        // Set the user last, because only root may change groups. Set the real user too, because `access` checks that
        // user's permissions. The saved user ID remains root.
        guard initgroups(self.name, group) == 0, setgid(self.groupID) == 0, setreuid(self.userID, 0) == 0,
            seteuid(self.userID) == 0
        else { throw .last }
    }

    /// Runs `body` as this user, and then becomes root again in every respect.
    func perform<Value>(_ body: () async throws -> Value) async throws -> Value {
        try self.assume()
        defer { precondition(seteuid(0) == 0 && setuid(0) == 0 && setgid(0) == 0, "the saved user is root") }
        return try await body()
    }

    /// Restores root as the effective user.
    func resign() throws(TextFile.Failure) {
        guard seteuid(0) == 0 else { throw .last }
    }
}
