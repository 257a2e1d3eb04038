import DunlinFiles
package import JWTKit
import Support

/// The claims of a token, as arbitrary JSON values.
package struct JWTClaims: JWTPayload {
    package var values: [String: JWTClaimValue]

    init(_ values: [String: JWTClaimValue]) { self.values = values }

    package init(from decoder: any Decoder) throws {
        self.values = try decoder.singleValueContainer().decode([String: JWTClaimValue].self)
    }

    package func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        try container.encode(self.values)
    }

    /// Does nothing. The claims are validated by `check`, which has the current time and the configuration.
    package func verify(using algorithm: some JWTAlgorithm) async throws {}

    package enum Decision {
        case accepted(AcceptedClient)
        case refused(String)
    }

    /// The allowed skew of the issuer's clock, in seconds. It is added to `exp` and subtracted from `nbf` (RFC 7519,
    /// section 4.1).
    static let leewaySeconds: UInt64 = 60

    /// Checks the claims of a token whose signature is valid. `iat` is ignored: it tells a token's age, not its
    /// validity.
    ///
    /// - Parameters:
    ///   - userName: from CONNECT. Unless it is empty, the token must name the same user.
    ///   - now: seconds since the Unix epoch.
    package func check(_ configuration: JWTConfiguration, userName: String?, now: UInt64) -> Decision {
        var expiresAt: UInt64?
        if let claim = self.values["exp"] {
            guard let seconds = claim.seconds else { return .refused("the token's 'exp' claim is not a timestamp") }
            let end = min(seconds, .max - Self.leewaySeconds) + Self.leewaySeconds
            guard end > now else { return .refused("the token has expired") }
            expiresAt = end
        }
        if let claim = self.values["nbf"] {
            guard let seconds = claim.seconds else { return .refused("the token's 'nbf' claim is not a timestamp") }
            guard seconds <= now + Self.leewaySeconds else { return .refused("the token is not valid yet") }
        }
        // RFC 7519, section 4.1.3.
        if configuration.audience == nil, self.values["aud"] != nil {
            return .refused("the token names an audience, but this node has none (setting: --jwt-audience)")
        }
        // Amazon Cognito's access tokens name their application in `client_id` instead.
        let audiences: JWTClaimValue? = self.values["aud"] ?? self.values["client_id"]
        if let audience = configuration.audience, audiences?.strings?.contains(audience) != true {
            return .refused("the token's audience does not match")
        }
        if let issuer = configuration.issuer, self.values["iss"] != .string(issuer) {
            return .refused("the token's issuer does not match")
        }
        guard let user = self.userName(configuration) else {
            return .refused("the token has no '\(configuration.userClaim)' claim")
        }
        if let userName, !userName.isEmpty, !userName.utf8.elementsEqual(user.utf8) {
            return .refused("the token's user does not match the user name in CONNECT")
        }
        let grant: TopicGrant?
        do throws(AccessFileError) {
            grant = try self.grant
        } catch {
            return .refused(error.reason)
        }
        return .accepted(AcceptedClient(userName: user, expiresAt: expiresAt, grant: grant))
    }

    /// The user that the token names.
    package func userName(_ configuration: JWTConfiguration) -> String? {
        guard case .string(let user)? = self.values[configuration.userClaim], !user.isEmpty else { return nil }
        return user
    }

    /// The permissions in the claims `publ` and `subs`, or in `acl` with `pub`, `sub` and `all`; nil if there are none.
    private var grant: TopicGrant? {
        get throws(AccessFileError) {
            var grant = TopicGrant()
            var isPresent = false
            func filters(_ name: String, _ value: JWTClaimValue?) throws(AccessFileError) -> [String] {
                guard let value else { return [] }
                isPresent = true
                guard case .array = value, let filters = value.strings else {
                    throw AccessFileError("the token's '\(name)' claim is not a list of topic filters")
                }
                return filters
            }
            grant.publish = try filters("publ", self.values["publ"])
            grant.subscribe = try filters("subs", self.values["subs"])
            if let acl = self.values["acl"] {
                if case .array = acl, !isPresent {
                    do throws(AccessFileError) {
                        return try EMQXRules(names: []).grant(acl)
                    } catch {
                        throw AccessFileError("the token's 'acl' claim \(error.reason)")
                    }
                }
                guard case .object(let lists) = acl else {
                    throw AccessFileError("the token's 'acl' claim must be an object with 'pub', 'sub' or 'all' lists")
                }
                isPresent = true
                let all = try filters("all", lists["all"])
                grant.publish += try filters("pub", lists["pub"]) + all
                grant.subscribe += try filters("sub", lists["sub"]) + all
            }
            if let wrong = grant.invalidFilter {
                throw AccessFileError("the token contains the invalid topic filter '\(wrong.logged)'")
            }
            return isPresent ? grant : nil
        }
    }
}

/// A JSON value.
package enum JWTClaimValue: Codable, Hashable, Sendable {
    case null
    case bool(Bool)
    case number(Double)
    case string(String)
    case array([JWTClaimValue])
    case object([String: JWTClaimValue])

    package init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        // Each attempt fails for a value of another type.
        if container.decodeNil() {
            self = .null
        } else if let value = try? container.decode(String.self) {
            self = .string(value)
        } else if let value = try? container.decode(Bool.self) {
            self = .bool(value)
        } else if let value = try? container.decode(Double.self) {
            self = .number(value)
        } else if let value = try? container.decode([JWTClaimValue].self) {
            self = .array(value)
        } else {
            self = .object(try container.decode([String: JWTClaimValue].self))
        }
    }

    package func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        switch self {
        case .null: try container.encodeNil()
        case .bool(let value): try container.encode(value)
        case .number(let value): try container.encode(value)
        case .string(let value): try container.encode(value)
        case .array(let value): try container.encode(value)
        case .object(let value): try container.encode(value)
        }
    }

    /// A time in whole seconds since the Unix epoch; nil if the value is not a number or is out of range.
    package var seconds: UInt64? {
        guard case .number(let number) = self, number >= 0 else { return nil }
        return UInt64(exactly: number.rounded(.down))
    }

    /// A string, or the strings of an array; nil for anything else.
    var strings: [String]? {
        switch self {
        case .string(let text): return [text]
        case .array(let values):
            var texts: [String] = []
            for value in values {
                guard case .string(let text) = value else { return nil }
                texts.append(text)
            }
            return texts
        case .null, .bool, .number, .object: return nil
        }
    }
}
