import LocalBroker

/// Translates a POST or DELETE request for a user, role or ban into a change of the directory.
struct DirectoryRequest: Sendable {
    var parameters: RouteParameters
    var isDeletion: Bool
    var body: [UInt8]

    func userChange() async throws(ConsoleProblem) -> DirectoryChange {
        let name: String = try self.parameters.required("name", "the user name")
        guard !self.isDeletion else { return .deleteUser(name: name) }
        let fields: RequestFields = try RequestFields(
            self.body,
            allowing: ["password", "roles", "client_id", "disabled"]
        )
        var update: DirectoryUserUpdate = DirectoryUserUpdate(
            roles: try fields.texts("roles"),
            clientID: try Self.field("client_id", of: fields),
            isDisabled: try fields.flag("disabled")
        )
        update.passwordHash = try await Self.hashed(try Self.field("password", of: fields))
        return .updateUser(name: name, update: update)
    }

    func roleChange() throws(ConsoleProblem) -> DirectoryChange {
        let name: String = try self.parameters.required("name", "the role name")
        guard !self.isDeletion else { return .deleteRole(name: name) }
        let fields: RequestFields = try RequestFields(self.body, allowing: ["read", "write", "deny"])
        return try .updateRole(
            name: name,
            read: fields.texts("read"),
            write: fields.texts("write"),
            deny: fields.texts("deny")
        )
    }

    func banChange() throws(ConsoleProblem) -> DirectoryChange {
        guard let kind: BanKind = try self.parameters.choice("kind") else {
            throw ConsoleProblem(.badParameter, "'kind' is missing: specify client, user or address.")
        }
        let value: String = try self.parameters.required("value", "a client identifier, user name or address")
        guard !self.isDeletion else { return .deleteBan(kind: kind, value: value) }
        let fields: RequestFields = try RequestFields(self.body, allowing: ["seconds", "reason"])
        let reason: String? = try fields.text("reason")
        if fields.isNull("seconds") { return .addBan(kind: kind, value: value, seconds: nil, reason: reason) }
        return .updateBan(kind: kind, value: value, seconds: try fields.integer("seconds"), reason: reason)
    }

    private static func field(_ name: String, of fields: RequestFields) throws(ConsoleProblem) -> DirectoryField {
        if fields.isNull(name) { return .clear }
        guard let text: String = try fields.text(name) else { return .keep }
        return .set(text)
    }

    private static func hashed(_ field: DirectoryField) async throws(ConsoleProblem) -> DirectoryField {
        guard case .set(let password) = field else { return field }
        guard !password.isEmpty else {
            throw ConsoleProblem(.badRequest, "'password' must not be empty. Use null to remove the password.")
        }
        guard let hash: PasswordHash = try? await PasswordHash.hash(password) else {
            throw ConsoleProblem(.notPossible, "The request was cancelled.")
        }
        return .set(hash.description)
    }
}
