/// Which clients a change of the directory may affect.
struct DirectoryImpact: Sendable {
    var users: Set<UserName> = []
    /// The subset of `users` that were deleted, and whose sessions must end.
    var deletedUsers: Set<UserName> = []
    var hasRoles: Bool = false
    var hasBans: Bool = false
    /// Clients that were admitted only because no authentication is configured must be disconnected.
    var endsOpenAccess: Bool = false

    var affectsPermissions: Bool { self.hasRoles || !self.users.isEmpty }

    func affectsPermissions(of user: UserName?) -> Bool {
        self.hasRoles || user.map { self.users.contains($0) } == true
    }

    func deletes(_ user: UserName?) -> Bool { user.map { self.deletedUsers.contains($0) } == true }
}
