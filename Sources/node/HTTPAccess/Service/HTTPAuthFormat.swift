import LocalBroker
import NIOCore
import Support

/// The protocol that an authentication service expects. It is never guessed, because some services deny with status 200.
package enum HTTPAuthFormat: String, CaseIterable, Sendable {
    case emqx
    case goAuth = "go-auth"
    case goAuthJSON = "go-auth-json"
    case goAuthText = "go-auth-text"
    case rabbitMQ = "rabbitmq"

    var isGoAuth: Bool { self != .emqx && self != .rabbitMQ }

    var contentType: String { self == .rabbitMQ ? "application/x-www-form-urlencoded" : "application/json" }

    /// - Returns: nil if the format cannot represent the password.
    func loginBody(_ request: AuthenticationRequest) -> String? {
        if self == .rabbitMQ {
            let user: String = PercentEncoding.encode(Array((request.userName ?? "").utf8))
            let password: String = PercentEncoding.encode(request.password ?? [])
            let clientID: String = PercentEncoding.encode(Array(request.clientID.utf8))
            return "username=\(user)&password=\(password)&client_id=\(clientID)&vhost=%2F"
        }
        // Replacing invalid bytes would make different passwords equal.
        guard let password: String = String(validating: request.password ?? [], as: UTF8.self) else { return nil }
        var members: [String] = [
            Self.member("username", request.userName), Self.member("password", password),
            Self.member("clientid", request.clientID),
        ]
        if self == .emqx { members.append(Self.member("peerhost", Self.host(request.remoteAddress))) }
        return Self.object(members)
    }

    static func superuserBody(userName: String?) -> String {
        Self.object([Self.member("username", userName)])
    }

    /// The service must approve all of these requests.
    func topicBodies(_ request: TopicRequest) -> [String] {
        let members: [String] = [
            Self.member("username", request.userName), Self.member("clientid", request.clientID),
            Self.member("topic", request.topic),
        ]
        if self.isGoAuth {
            // mosquitto's access types are 1 for reading, 2 for writing and 4 for subscribing.
            let types: [Int] = request.isSubscription ? [4, 1] : [2]
            return types.map { Self.object(members + ["\"acc\":\($0)"]) }
        }
        let action: String = Self.member("action", request.isSubscription ? "subscribe" : "publish")
        // EMQX fills a template, so all values are strings.
        let flags: [String] = [Self.member("qos", "\(request.qos)"), Self.member("retain", "\(request.retain)")]
        return [Self.object(members + [action] + flags)]
    }

    /// A dual-stack listener reports IPv4 clients as mapped IPv6 addresses.
    private static func host(_ address: SocketAddress?) -> String? {
        guard let text: String = address?.ipAddress else { return nil }
        return text.contains(".") ? String(text.trimmingPrefix("::ffff:")) : text
    }

    private static func object(_ members: [String]) -> String { "{\(members.joined(separator: ","))}" }

    private static func member(_ name: String, _ value: String?) -> String {
        "\"\(name)\":" + (value ?? "").quotedJSON
    }
}
