import NIOCore
import Support

/// The console's logins. Only hashes of the tokens are kept. The caller supplies the current time.
///
/// An ended login is remembered until it would have expired, so that merging another node's logins cannot revive it.
struct ConsoleSessions: Sendable {
    struct Owner: Codable, Equatable, Sendable {
        var name: String
        /// Identifies the password that was checked. Nil for a login from the control socket, which may do everything.
        var credential: SecretHash?
        /// Who ran `node token`, for the log.
        var issuer: String?

        static let commandName: String = "node token"
        var isCommand: Bool { self.credential == nil && self.name == Self.commandName }
    }

    private struct Session: Sendable {
        /// Nil once the login has been ended.
        var owner: Owner?
        var end: NIODeadline
    }

    static let timeMax = TimeAmount.hours(12)
    static var secondsMax: Int { Int(self.timeMax.nanoseconds / 1_000_000_000) }
    /// The maximum number of logins, beyond which the oldest is ended. Logins from `node token` do not count and are
    /// never evicted.
    static let countMax = 256
    /// How many ended logins are kept.
    static let rememberedMax: Int = 1024
    static let tokenLength: Int = 43

    private var sessions: [SecretHash: Session] = [:]
    /// An unknown login that expires before this time is not merged, because it may be an ended login that this node
    /// has forgotten.
    private var forgottenUntil: NIODeadline = .distantPast

    /// How long a login link is valid. Each link can be used once.
    static let linkTimeMax = TimeAmount.minutes(5)
    private static let linksMax = 16
    /// The hashes of the unused links' keys, and when they expire.
    private var links: [(key: SecretHash, end: NIODeadline)] = []

    /// Returns 32 random bytes in a URL-safe encoding.
    static func makeToken() -> String {
        var generator = SystemRandomNumberGenerator()
        return Base64.encodeForURLs((0..<32).map { _ in UInt8.random(in: .min ... .max, using: &generator) })
    }

    var isEmpty: Bool { self.sessions.isEmpty }
    var commandCount: Int { self.sessions.values.count { $0.owner?.isCommand == true } }

    mutating func open(_ token: String, _ owner: Owner, now: NIODeadline) {
        self.sessions[SecretHash(token)] = Session(owner: owner, end: now + Self.timeMax)
        self.trim(now: now)
    }

    /// Forgets expired logins and enforces the limits.
    mutating func trim(now: NIODeadline) {
        self.sessions = self.sessions.filter { now < $0.value.end }
        guard self.sessions.count > Self.countMax else { return }
        let latest: [(key: SecretHash, value: Session)] = self.sessions.sorted { $0.value.end > $1.value.end }
        for (token, _) in latest.filter({ $0.value.owner?.isCommand == false }).dropFirst(Self.countMax) {
            self.sessions[token]?.owner = nil
        }
        for (token, session) in latest.filter({ self.sessions[$0.key]?.owner == nil }).dropFirst(Self.rememberedMax) {
            self.sessions[token] = nil
            // The margin is needed because a replicated login's lifetime grows by the time that the login spends in
            // transit.
            self.forgottenUntil = max(self.forgottenUntil, session.end + .seconds(5))
        }
    }

    mutating func addLink(_ key: String, now: NIODeadline) {
        self.links = self.links.filter { now < $0.end }.suffix(Self.linksMax - 1)
        self.links.append((SecretHash(key), now + Self.linkTimeMax))
    }

    /// - Returns: whether the key belongs to a link that is valid and unused.
    mutating func useLink(_ key: String, now: NIODeadline) -> Bool {
        let hash = SecretHash(key)
        guard let index = self.links.firstIndex(where: { $0.key == hash && now < $0.end }) else { return false }
        self.links.remove(at: index)
        return true
    }

    subscript(_ token: some StringProtocol, now now: NIODeadline) -> Owner? {
        self.sessions[SecretHash(token)].flatMap { now < $0.end ? $0.owner : nil }
    }

    /// Whether the token belongs to a current or ended login.
    func remembers(_ token: some StringProtocol) -> Bool { self.sessions[SecretHash(token)] != nil }

    /// Returns whether the token belonged to a current login.
    @discardableResult
    mutating func close(_ token: some StringProtocol) -> Bool {
        self.sessions[SecretHash(token)]?.owner.take() != nil
    }

    mutating func closeAll(where isEnded: (Owner) -> Bool) {
        for (token, session) in self.sessions where session.owner.map(isEnded) == true {
            self.sessions[token]?.owner = nil
        }
    }

    // MARK: Replication

    /// A hash that is equal on two nodes if they know the same logins and agree on which have ended.
    func digest(now: NIODeadline) -> SecretHash {
        let lines: [String] = self.logins(now: now).map { "\($0.token.text) \($0.owner == nil)" }
        return SecretHash(lines.sorted().joined(separator: "\n"))
    }

    /// Returns the logins that are missing from a peer's `known` list, or that have ended without the peer knowing.
    func logins(beyond known: [LoginsRequest.Login] = [], now: NIODeadline) -> [LoginsRequest.Login] {
        var sessions: [SecretHash: Session] = self.sessions.filter { now < $0.value.end }
        for login in known where login.owner == nil || sessions[login.token]?.owner != nil {
            sessions[login.token] = nil
        }
        return sessions.map { (token: SecretHash, session: Session) -> LoginsRequest.Login in
            let milliseconds: Int64 = (session.end - now).nanoseconds / 1_000_000
            return LoginsRequest.Login(token: token, owner: session.owner, milliseconds: milliseconds)
        }
    }

    /// Adds a peer's logins. A known login can only be ended, never extended or given another owner.
    mutating func merge(_ logins: [LoginsRequest.Login], now: NIODeadline) {
        for login in logins {
            if self.sessions[login.token] == nil {
                let milliseconds: Int64 = min(max(0, login.milliseconds), Int64(Self.secondsMax) * 1000)
                guard now + .milliseconds(milliseconds) > self.forgottenUntil else { continue }
                self.sessions[login.token] = Session(owner: login.owner, end: now + .milliseconds(milliseconds))
            } else if login.owner == nil {
                self.sessions[login.token]?.owner = nil
            }
        }
        self.trim(now: now)
    }

    mutating func respond(_ request: LoginsRequest, now: NIODeadline) -> LoginsRequest.Response {
        self.merge(request.logins, now: now)
        guard let digest: SecretHash = request.digest, digest != self.digest(now: now) else {
            return LoginsRequest.Response()
        }
        return LoginsRequest.Response(logins: self.logins(now: now))
    }
}
