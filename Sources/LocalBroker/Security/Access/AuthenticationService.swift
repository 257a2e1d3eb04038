import Protocol

/// An external service that checks the credentials that no local source knows.
package protocol AuthenticationService: Sendable {
    /// Called on any thread. Must return promptly when the task is cancelled.
    func logIn(_ request: AuthenticationRequest) async -> ServiceLogin

    /// Why requests are failing, by the name of the setting with their URL.
    var outages: [String: String] { get }

    /// Registers the files that the service reloads when they change.
    func watchFiles(_ reloader: FileReloader)
}

/// An authentication service's response to a login.
package enum ServiceLogin: Sendable {
    /// `topics` is asked about the client's messages, will and subscriptions, in addition to the local rules.
    case accepted(AcceptedClient, topics: (any TopicService)?)
    /// The service has refused the client, for a reason that is logged.
    case denied(String)
    /// The service made no decision. The text is logged.
    case unavailable(String)
}

/// An external service that authorizes topics. Unlike an `Authorizer`, it can report that it is unavailable.
package protocol TopicService: Sendable {
    /// How long a decision about a message holds for the same connection, topic, QoS and retain flag.
    var cacheSeconds: Int { get }

    /// Called on any thread. Must return promptly when the task is cancelled.
    func authorize(_ request: TopicRequest) async -> TopicDecision
}

/// A message that a client wants to publish, or a filter that it wants to subscribe to.
package struct TopicRequest: Sendable {
    package var isSubscription: Bool
    /// The topic name, or the filter without `$share/<group>/`.
    package var topic: String
    package var qos: UInt8
    package var retain: Bool
    package var clientID: String
    package var userName: String?
}

package enum TopicDecision: Sendable, Hashable {
    case allowed
    case denied
    /// Nothing is acknowledged, cached or removed. The client is disconnected so that it tries again.
    case unavailable
}

extension AuthenticationService {
    package var outages: [String: String] { [:] }

    package func watchFiles(_ reloader: FileReloader) {}

    /// - Parameter now: seconds since the Unix epoch.
    func loginResult(_ request: AuthenticationRequest, now: UInt64) async -> LoginResult {
        switch await self.logIn(request) {
        case .accepted(let client, let topics):
            if let expiresAt: UInt64 = client.expiresAt, expiresAt <= now {
                return .refused(.badUserNameOrPassword, "client refused: its credentials have expired")
            }
            return .accepted(client, .service(topics: topics))
        case .denied(let reason):
            return .refused(.badUserNameOrPassword, "client refused: \(reason)")
        case .unavailable(let reason):
            return .refused(.serverBusy, "client refused: the authentication service is unavailable: \(reason)")
        }
    }
}
