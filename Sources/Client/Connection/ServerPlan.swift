import Support

/// Which server is tried next, and after which pause.
///
/// Each server is tried once a round, in random order, without a pause between them. The pause before a round is a random part of a
/// time that doubles with each round, so that the clients of a server that has gone do not all come at once.
struct ServerPlan {
    /// A connection that has lasted so long ends the row of failures, in seconds.
    static let lastingSeconds = 10.0
    /// Server References are followed without a pause, so their number per round and their length are limited.
    private static let referencesMax: Int = 5
    private static let serversPerReferenceMax: Int = 16

    private let servers: [ServerAddress]
    /// Other members of their cluster. They come last, as not all may be in the client's reach.
    private var members: [ServerAddress] = []
    private let firstPause: Double
    private let longestPause: Double
    /// Those that this round has not tried, the next one last.
    private var round: [ServerAddress] = []
    /// Where the last server has sent the client.
    private var named: [ServerAddress] = []
    /// The Server References followed in this round.
    private var references: Set<String> = []
    private var pause = 0.0

    var isRoundComplete: Bool { self.round.isEmpty }

    init(_ servers: [ServerAddress], _ settings: Reconnect) {
        self.servers = servers
        self.firstPause = settings.firstPauseSeconds
        self.longestPause = settings.longestPauseSeconds
    }

    mutating func next(using generator: inout some RandomNumberGenerator) -> (server: ServerAddress, pause: Double) {
        if let server = self.named.popLast() { return (server, 0) }
        if let server = self.round.popLast() { return (server, 0) }
        self.references = []
        self.round = self.members.shuffled(using: &generator) + self.servers.shuffled(using: &generator)
        // There is at least one: the configuration was checked.
        let server = self.round.removeLast()
        let pause = self.pause == 0 ? 0 : Double.random(in: 0...self.pause, using: &generator)
        self.pause = self.pause == 0 ? self.firstPause : min(self.pause * 2, self.longestPause)
        return (server, pause)
    }

    /// The next attempt is for the same server.
    mutating func tryAgain(_ server: ServerAddress) {
        self.named.append(server)
    }

    /// A connection has ended, or an attempt has failed.
    ///
    /// - Parameters:
    ///   - seconds: how long the server has served the client; nil if it never did.
    ///   - reference: where an MQTT 5 server sends the client.
    ///   - members: what it has told of its cluster.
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
        if let seconds, seconds >= Self.lastingSeconds {
            // The others first: this one may be gone.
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
    /// Servers that this one names: hosts with ports, between spaces. They are spoken to in the same way, and have certificates with
    /// the same name.
    package func others(in text: String) -> [ServerAddress] {
        text.split(separator: " ").compactMap { text in
            guard let place = HostPort(argument: String(text)) else { return nil }
            var other = ServerAddress(
                self.transport,
                host: place.host,
                port: place.port ?? self.port,
                path: self.path
            )
            other.certificateName = self.certificateName ?? self.host
            return other
        }
    }
}
