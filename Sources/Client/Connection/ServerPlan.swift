import Support

/// Which server is tried next, and after which pause.
///
/// Each round tries every server once, in random order and without pauses. The pause before a round is random, up to a
/// limit that doubles each round, so that the clients of a failed server do not all reconnect at once.
struct ServerPlan {
    /// A connection that lasts this many seconds resets the backoff.
    static let stableSeconds = 10.0
    /// Server References are followed without a pause, so their number per round and their length are limited.
    private static let referencesMax: Int = 5
    private static let serversPerReferenceMax: Int = 16

    private let servers: [ServerAddress]
    /// The advertised members of the cluster. They are tried last, because the client may not be able to reach them
    /// all.
    private var members: [ServerAddress] = []
    private let firstPause: Double
    private let longestPause: Double
    /// The servers that this round has not tried yet, in reverse order.
    private var round: [ServerAddress] = []
    /// The servers to which the client was redirected, in reverse order.
    private var named: [ServerAddress] = []
    /// The Server References followed in this round.
    private var references: Set<String> = []
    private var pause = 0.0

    var isRoundComplete: Bool { self.round.isEmpty }

    init(_ servers: [ServerAddress], _ settings: Reconnect) {
        self.servers = servers
        self.firstPause = Double(settings.firstPause.settingMilliseconds) / 1000
        self.longestPause = Double(settings.longestPause.settingMilliseconds) / 1000
    }

    mutating func next(using generator: inout some RandomNumberGenerator) -> (server: ServerAddress, pause: Double) {
        if let server = self.named.popLast() { return (server, 0) }
        if let server = self.round.popLast() { return (server, 0) }
        self.references = []
        self.round = self.members.shuffled(using: &generator) + self.servers.shuffled(using: &generator)
        // The round is not empty, because the validated configuration has at least one server.
        let server = self.round.removeLast()
        let pause = self.pause == 0 ? 0 : Double.random(in: 0...self.pause, using: &generator)
        self.pause = self.pause == 0 ? self.firstPause : min(self.pause * 2, self.longestPause)
        return (server, pause)
    }

    /// Makes `server` the target of the next attempt.
    mutating func retry(_ server: ServerAddress) {
        self.named.append(server)
    }

    /// A connection has ended, or an attempt has failed.
    ///
    /// - Parameters:
    ///   - seconds: how long the accepted connection lasted; nil if it was never accepted.
    ///   - reference: the Server Reference of an MQTT 5 server.
    ///   - members: the cluster members that the server advertised.
    mutating func onEnded(
        _ server: ServerAddress,
        after seconds: Double?,
        reference: String?,
        members: [ServerAddress] = []
    ) {
        if !members.isEmpty {
            let known = self.servers.map(\.description)
            self.members = members.filter { !known.contains($0.description) }
        }
        if let seconds, seconds >= Self.stableSeconds {
            // Begin a new round without a pause.
            self.round = []
            self.references = []
            self.pause = 0
        }
        guard let reference, self.references.count < Self.referencesMax else { return }
        guard self.references.insert(reference).inserted else { return }
        self.named = Array(server.others(in: reference).prefix(Self.serversPerReferenceMax).reversed())
    }
}

extension ServerAddress {
    /// Parses a space-separated list of hosts and ports that this server advertised. They inherit its transport and
    /// certificate name.
    package func others(in text: String) -> [ServerAddress] {
        text.split(separator: " ").compactMap { text in
            guard let endpoint = HostPort(argument: String(text)) else { return nil }
            var other = ServerAddress(
                self.transport,
                host: endpoint.host,
                port: endpoint.port ?? self.port,
                path: self.path
            )
            other.certificateName = self.certificateName ?? self.host
            return other
        }
    }
}
