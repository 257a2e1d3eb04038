import LocalBroker

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The body of a login request: a user name and password, or the key of a login link.
struct ConsoleLogin: Decodable {
    var user: String?
    var password: String?
    var key: String?

    struct Response: Encodable {
        /// To be sent as a bearer token.
        var token: String?
        var user: String?
        var permission: String
        var seconds: Int?

        private enum CodingKeys: String, CodingKey {
            case token, user
            case permission = "right"
            case seconds
        }
    }

    static func read(_ body: [UInt8]) throws(ConsoleProblem) -> ConsoleLogin {
        guard let login = try? JSONDecoder().decode(ConsoleLogin.self, from: Data(body)),
            login.key != nil || login.user != nil && login.password != nil
        else {
            throw ConsoleProblem(.badRequest, #"The request body must be JSON: {"user": "…", "password": "…"}."#)
        }
        return login
    }

    /// Checks the password. Takes the same time for users who do not exist, or may not log in.
    ///
    /// - Returns: the authenticated user; nil if the password is wrong.
    func check(_ access: ConsoleAccess) async -> (principal: ConsolePrincipal, owner: ConsoleSessions.Owner)? {
        let (user, password) = (self.user ?? "", self.password ?? "")
        let account: ConsoleUsers.Account? = access.users.account(of: user)
        for hash in account?.hashes ?? [.dummy] {
            guard await hash.verify(Array(password.utf8)) else { return nil }
        }
        guard let account else { return nil }
        return (
            ConsolePrincipal(permission: account.permission, name: user),
            ConsoleSessions.Owner(name: user, credential: account.credential)
        )
    }
}
