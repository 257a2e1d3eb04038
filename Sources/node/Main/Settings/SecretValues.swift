import ArgumentParser
import DunlinHTTPAccess

/// A setting that is displayed as `***`.
///
/// Parsing accepts any text, because the argument parser quotes the values that it rejects. `NodeOptions.conflicts`
/// validates the text.
struct SecretText: ExpressibleByArgument, CustomStringConvertible {
    let text: String

    init(argument: String) { self.text = argument }

    var description: String { BridgeYAML.hidden }
    var defaultValueDescription: String { self.description }
}

/// A URL that is displayed without its credentials and query. It is validated like `SecretText`.
struct SecretURL: ExpressibleByArgument, CustomStringConvertible {
    let text: String

    init(argument: String) { self.text = argument }

    var description: String { HTTPURL.redacted(self.text) }
    var defaultValueDescription: String { self.description }
}

/// The settings whose values can contain secrets.
enum SecretSettings {
    static let keys: [String] = ["cluster-secret", "auth-url", "auth-acl-url", "auth-superuser-url", "jwt-key-url"]

    /// The unredacted values by key, for detecting changes.
    static func values(in options: NodeOptions) -> [String: String] {
        var values: [String: String] = [:]
        values["cluster-secret"] = options.cluster.clusterSecret?.text
        values["auth-url"] = options.access.service.authUrl?.text
        values["auth-acl-url"] = options.access.service.authAclUrl?.text
        values["auth-superuser-url"] = options.access.service.authSuperuserUrl?.text
        values["jwt-key-url"] = options.access.jwtKeyUrl?.text
        return values
    }

    /// A replacement for the argument parser's message if that quotes surplus arguments that may be secret.
    static func replacement(for message: String, arguments: [String]) -> String? {
        guard message.lowercased().firstRange(of: "unexpected argument") != nil else { return nil }
        if arguments.starts(with: ["user", "add"]) || arguments.starts(with: ["user", "passwd"]) {
            return "too many arguments; the password is read from the terminal or from standard input"
        }
        for key in Self.keys where arguments.contains(where: { $0.hasPrefix("--\(key)") }) {
            return "too many arguments; quote the value of --\(key) if it contains spaces"
        }
        return nil
    }
}
