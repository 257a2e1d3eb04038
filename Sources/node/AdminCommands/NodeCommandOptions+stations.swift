import Dunlin
import DunlinControl
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The requests of `node stations` and `node invite --station`.
extension NodeCommandOptions {
    func station(named name: String) throws -> Station? {
        try self.send(StationsRequest()).items.first { $0.name == name }
    }

    func user(named name: String) throws -> ListedUser? {
        try self.items(ListedUser.self).all.first { $0.name == name }
    }

    /// Creates a station's user, or replaces its password.
    ///
    /// - Parameter isForced: whether the station may be connected, in which case its gateway is locked out.
    /// - Returns: the password.
    package func enrol(station name: String, isForced: Bool) throws -> String {
        let station: Station? = try self.station(named: name)
        let user: ListedUser? = try self.user(named: name)
        guard user == nil || station != nil && user?.roles.contains(StationRole.name) == true else {
            try Self.fail("user \(name) exists, but was not enrolled as a station; choose another name, or delete it")
        }
        guard station?.node == nil || isForced else {
            try Self.fail("station \(name) is connected, and a new invitation would lock its gateway out; add --force")
        }
        if let role: ListedRole = try self.items(ListedRole.self).all.first(where: { $0.name == StationRole.name }) {
            guard (role.read + role.write).allSatisfy({ $0.hasPrefix("%u/") }) else {
                try Self.fail(
                    "the role \(role.name) allows topics that do not begin with %u/; move those rules to another role"
                )
            }
        } else {
            _ = try self.apply(.setRole(name: StationRole.name, role: StationRole.rules))
        }
        let login: GeneratedLogin = GeneratedLogin(name: name)
        let update: DirectoryUserUpdate = DirectoryUserUpdate(
            passwordHash: .set(login.hash),
            roles: user == nil ? [StationRole.name] : nil,
            clientID: .set(name),
            isDisabled: false
        )
        let pending: [String] = try self.apply(.updateUser(name: name, update: update)).pending
        if !pending.isEmpty {
            let names: String = pending.joined(separator: ", ").escaped
            Output.write(
                "Warning: the login is pending on \(names), and is retried automatically.\n",
                to: STDERR_FILENO
            )
        }
        return login.password
    }
}
