import Dunlin
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The contents of mosquitto's `dynamic-security.json`. Keys are matched in any letter case, as mosquitto does.
struct DynamicSecurityFile: Decodable {
    struct Defaults: Decodable {
        var send: Bool?
        var receive: Bool?
        var subscribe: Bool?

        private enum CodingKeys: String, CodingKey {
            case send = "publishclientsend"
            case receive = "publishclientreceive"
            case subscribe
        }
    }

    struct Client: Decodable {
        var username: String
        var clientid: String?
        var disabled: Bool?
        var password: String?
        var salt: String?
        var iterations: Int?
        var encodedPassword: String?
        var roles: [RoleReference]?

        /// The hash in the syntax of a password file; nil if the client has no password.
        var hash: String? {
            self.encodedPassword ?? self.password.map { "$7$\(self.iterations ?? 0)$\(self.salt ?? "")$\($0)" }
        }

        private enum CodingKeys: String, CodingKey {
            case username, clientid, disabled, password, salt, iterations, roles
            case encodedPassword = "encoded_password"
        }
    }

    struct Group: Decodable {
        var groupname: String
        var roles: [RoleReference]?
        var clients: [ClientReference]?
    }

    struct Role: Decodable {
        var rolename: String
        var allowwildcardsubs: Bool?
        var acls: [Rule]?
    }

    struct Rule: Decodable {
        var acltype: String
        var topic: String
        var allow: Bool?
        var priority: Int?
    }

    struct RoleReference: Decodable {
        var rolename: String
        var priority: Int?
    }

    struct ClientReference: Decodable {
        var username: String
        var priority: Int?
    }

    private enum CodingKeys: String, CodingKey {
        case clients, groups, roles
        case defaults = "defaultaclaccess"
        case anonymousGroup = "anonymousgroup"
        case changeIndex = "changeindex"
    }

    private struct LowercaseKey: CodingKey {
        let stringValue: String
        var intValue: Int? { nil }

        init(stringValue: String) { self.stringValue = stringValue.lowercased() }
        init?(intValue: Int) { nil }
    }

    var defaults: Defaults?
    var clients: [Client]?
    var groups: [Group]?
    var roles: [Role]?
    var anonymousGroup: String?
    var changeIndex: Double?

    /// Whether the file has fields of mosquitto 2.1, the first release that substitutes `%c` and `%u`.
    var substitutesNames: Bool {
        self.changeIndex != nil || (self.roles ?? []).contains { $0.allowwildcardsubs != nil }
            || (self.clients ?? []).contains { $0.encodedPassword != nil }
    }

    static func parse(_ text: String) throws(ImportFailure) -> DynamicSecurityFile {
        let decoder: JSONDecoder = JSONDecoder()
        decoder.keyDecodingStrategy = .custom { LowercaseKey(stringValue: $0.last?.stringValue ?? "") }
        let file: DynamicSecurityFile
        do {
            file = try decoder.decode(DynamicSecurityFile.self, from: Data(text.utf8))
        } catch {
            throw ImportFailure(Self.describe(error))
        }
        guard file.clients != nil || file.roles != nil else {
            throw ImportFailure("the JSON has no clients or roles; specify mosquitto's dynamic-security.json")
        }
        try Self.requireUnique("client", (file.clients ?? []).map(\.username))
        try Self.requireUnique("group", (file.groups ?? []).map(\.groupname))
        try Self.requireUnique("role", (file.roles ?? []).map(\.rolename))
        return file
    }

    /// Rejects duplicate names, because releases of mosquitto differ in which of the two entries they use.
    private static func requireUnique(_ kind: String, _ names: [String]) throws(ImportFailure) {
        var seen: Set<UserName> = []
        for name in names where !seen.insert(UserName(name)).inserted {
            throw ImportFailure("duplicate \(kind) '\(name.logged)'")
        }
    }

    /// Describes a decoding error. The decoder's own messages are not used, because they quote the input, which
    /// contains password hashes.
    private static func describe(_ error: any Error) -> String {
        func place(_ path: [any CodingKey]) -> String {
            path.map { key in key.intValue.map { "[\($0)]" } ?? ".\(key.stringValue)" }.joined()
        }
        switch error as? DecodingError {
        case .keyNotFound(let key, let context)?: return "\(place(context.codingPath + [key])) is missing"
        case .typeMismatch(_, let context)?, .valueNotFound(_, let context)?:
            return "\(place(context.codingPath)) has the wrong type"
        default: return "the file is not valid JSON"
        }
    }
}
