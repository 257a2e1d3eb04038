import DunlinAuth

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The meaning of an authentication service's response.
enum ServiceDecision: Hashable, Sendable {
    /// Access is allowed. The value holds the JSON members of an EMQX response, and is empty for other formats.
    case allowed([String: JWTClaimValue])
    case denied(status: Int)
    /// The reason never quotes the response, which could echo a password.
    case unavailable(String)

    private static let malformed: ServiceDecision = .unavailable("malformed response; check --auth-format")

    var isDecision: Bool { if case .unavailable = self { false } else { true } }

    init(_ response: HTTPResponse, format: HTTPAuthFormat) {
        self = .unavailable("unexpected status \(response.status)")
        switch response.status {
        case 204 where format == .emqx: self = .allowed([:])
        case 200: self = Self.read(response, format)
        case 201 where format == .rabbitMQ, 201...299 where format.isGoAuth: self = Self.read(response, format)
        case 400...499 where response.status != 408 && response.status != 429:
            // Proxies also send these statuses. In a format whose body carries the decision, only an explicit denial
            // counts.
            let denied: ServiceDecision = .denied(status: response.status)
            if format == .goAuth || format != .goAuthText && Self.read(response, format) == denied { self = denied }
        default: break
        }
    }

    private static func read(_ response: HTTPResponse, _ format: HTTPAuthFormat) -> ServiceDecision {
        let denied: ServiceDecision = .denied(status: response.status)
        switch format {
        case .goAuth:
            return .allowed([:])
        case .goAuthText:
            // Any other text is the reason for a denial.
            return response.body.elementsEqual("ok".utf8) ? .allowed([:]) : denied
        case .goAuthJSON:
            guard let members: [String: JWTClaimValue] = Self.object(response.body) else { return Self.malformed }
            let values: Set<JWTClaimValue> = Set(members.filter { $0.key.lowercased() == "ok" }.values)
            if values == [.bool(true)] { return .allowed([:]) }
            return values == [.bool(false)] ? denied : Self.malformed
        case .emqx:
            let members: [String: JWTClaimValue] = Self.object(response.body) ?? [:]
            guard case .string(let result)? = members["result"] else { return Self.malformed }
            if result == "allow" { return .allowed(members) }
            return result == "deny" || result == "ignore" ? denied : Self.malformed
        case .rabbitMQ:
            let text: String = String(decoding: response.body, as: UTF8.self)
            let word: String = text.drop { $0.isWhitespace }.prefix { !$0.isWhitespace }.lowercased()
            if word == "allow" { return .allowed([:]) }
            return word == "deny" ? denied : Self.malformed
        }
    }

    private static func object(_ body: [UInt8]) -> [String: JWTClaimValue]? {
        // The error is discarded, because the decoder's errors quote the input.
        try? JSONDecoder().decode(KnownMembers.self, from: Data(body)).values
    }
}

/// Skips the other members of a response. They may hold a user's own data, and deeply nested values take seconds to decode.
private struct KnownMembers: Decodable {
    private struct Key: CodingKey {
        let stringValue: String
        var intValue: Int? { nil }

        init(stringValue: String) { self.stringValue = stringValue }
        init?(intValue: Int) { nil }
    }

    private static let names: Set<String> = ["ok", "result", "expire_at", "is_superuser", "acl"]

    var values: [String: JWTClaimValue] = [:]

    init(from decoder: any Decoder) throws {
        let container: KeyedDecodingContainer<Key> = try decoder.container(keyedBy: Key.self)
        for key in container.allKeys where Self.names.contains(key.stringValue.lowercased()) {
            self.values[key.stringValue] = try container.decode(JWTClaimValue.self, forKey: key)
        }
    }
}
