import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// A member's settings and the files that they name, as `invite` writes them and `join` reads them.
struct Invitation: Codable, Equatable {
    struct File: Codable, Equatable {
        /// The path in the member's settings.
        var source: String
        /// The path below the settings directory.
        var name: String
        var content: Data
    }

    /// The member's name, and its address unless it has no join list.
    var node: String
    var address: String?
    /// The names of all known members, by address.
    var members: [String: String] = [:]
    /// All of the member's addresses. Release 0.5.0 omits this field, `alive` (the names of the live members) and
    /// `directory` (the ID of the member's data directory).
    var addresses: [String]?
    var alive: [String]?
    var directory: UInt64?
    var environment: String
    var yaml: String?
    var keepalived: String?
    /// Present if the site's CA has issued the member's certificate. Release 0.5.0 then leaves its key file empty.
    var caCertificate: String?
    var caKey: String?
    var files: [File] = []

    private enum CodingKeys: String, CodingKey {
        case node, address, members, addresses, alive, directory, environment, yaml, keepalived
        case caCertificate = "authorityCertificate"
        case caKey = "authorityKey"
        case files
    }

    func encoded() throws -> String { try InvitationText.member.encode(self) }

    static func decode(_ text: String) throws(SetupError) -> Invitation {
        var invitation: Invitation = try InvitationText.member.decode(text)
        guard invitation.files.allSatisfy({ Self.isAllowed(name: $0.name) }) else {
            throw SetupError("the invitation names a file outside the settings directory; do not trust its source")
        }
        invitation.members = invitation.members.filter { Self.isPlain(nodeName: $0.value) }
        return invitation
    }

    /// Whether a file name stays within the settings directory and outside its folder `data`, which is the data
    /// directory with `--directory`.
    static func isAllowed(name: String) -> Bool {
        let parts: [Substring] = name.split(separator: "/", omittingEmptySubsequences: false)
        return name.allSatisfy(\.isASCII) && SiteLayout.isPlain(name) && parts.first != "data"
            && !parts.contains { ["", ".", ".."].contains($0) }
    }

    /// Whether a name stays one quoted value in `dunlin.env`. Names that a node reports or stores need this check,
    /// because the service's user chooses them. A combining character could hide a quote.
    static func isPlain(nodeName: String) -> Bool {
        "\"\(nodeName)\"".allSatisfy {
            $0.unicodeScalars.count == 1 && !$0.isNewline && $0.unicodeScalars.allSatisfy { $0.value >= 0x20 }
        }
    }

    /// Returns a name that a node has reported or stored, if it is plain.
    static func checked(nodeName: String?) throws(SetupError) -> String? {
        guard let nodeName, !Self.isPlain(nodeName: nodeName) else { return nodeName }
        throw SetupError("the node's name \(nodeName.escaped) has unusual characters; set DUNLIN_NAME in dunlin.env")
    }

    /// The member's own settings.
    func settings() throws -> Settings {
        try Settings(arguments: [], environment: ServiceUnit.variables(inFile: self.environment)) { _ in self.yaml ?? ""
        }
    }
}
