/// One of memberlist's messages (net.go), without its outer layers, such as compression and encryption.
enum GossipMessage: Equatable, Sendable {
    case ping(Ping)
    case indirectPing(IndirectPing)
    case ack(sequence: UInt32, payload: [UInt8])
    case nack(sequence: UInt32)
    case suspect(Accusation)
    case dead(Accusation)
    case alive(Alive)
    case user([UInt8])
    /// Sent only over streams.
    case pushPull(PushPull)
    /// The reason that the peer refuses a request. Sent only over streams.
    case error(String)
}

/// The sender of a ping, to which the response goes. If it is omitted, the packet's source address is used.
struct PingSource: Equatable, Sendable {
    var name = ""
    var address: [UInt8] = []
    var port: UInt16 = 0

    /// The address to respond to, if the sender named one.
    var reply: NodeAddress? { self.port == 0 ? nil : NodeAddress(bytes: self.address, port: self.port) }
}

/// Asks the node named `target` for an ack.
struct Ping: Equatable, Sendable {
    var sequence: UInt32 = 0
    var target = ""
    var source = PingSource()
}

/// Asks the receiver to ping a third node and to pass its response on.
struct IndirectPing: Equatable, Sendable {
    var sequence: UInt32 = 0
    var target = ""
    var targetAddress: [UInt8] = []
    var targetPort: UInt16 = 0
    /// The requester also wants a nack if the target does not respond, which shows that the requester can still
    /// receive.
    var wantsNack = false
    var source = PingSource()
}

/// The body of a suspect or dead message: `from` says that `node`, as of `incarnation`, does not respond or is gone. A
/// dead message from the node itself is its own leave.
struct Accusation: Equatable, Sendable {
    var incarnation: UInt32 = 0
    var node = ""
    var from = ""

    var isLeave: Bool { self.node == self.from }
}

/// A member's announcement about itself.
struct Alive: Equatable, Sendable {
    var incarnation: UInt32 = 0
    var node = ""
    var address: [UInt8] = []
    var port: UInt16 = 0
    var meta: [UInt8] = []
    var versions: [UInt8] = []
}

/// The whole membership as one node sees it, exchanged over a stream.
struct PushPull: Equatable, Sendable {
    /// One member in the table.
    struct Entry: Equatable, Sendable {
        var alive = Alive()
        var state: UInt8 = 0
    }

    var isJoin = false
    var entries: [Entry] = []
    var userState: [UInt8] = []
}

/// memberlist's `Vsn` field. Its six bytes are the minimum, maximum and current protocol version of memberlist,
/// followed by those of the application above it, which memberlist calls the delegate.
struct VersionVector: Equatable, Sendable {
    let bytes: [UInt8]

    /// The versions of a current Serf agent, so that agents accept our nodes.
    static let own = VersionVector([1, 5, 2, 2, 5, 5])

    private init(_ bytes: [UInt8]) {
        self.bytes = bytes
    }

    /// - Returns: nil if the vector is too short or its version range is invalid. The alive message is then ignored.
    init?(validating bytes: [UInt8]) {
        guard bytes.count >= 6, bytes[0] != 0, bytes[0] <= bytes[1] else { return nil }
        self.init(Array(bytes[0..<6]))
    }

    /// Whether the member responds to a ping over a stream.
    var takesStreamPing: Bool { self.bytes[1] >= 3 }
    /// Whether the member sends a nack on request.
    var sendsNack: Bool { self.bytes[1] >= 4 }
    /// Whether the member accepts packets with a CRC.
    var takesCRC: Bool { self.bytes[1] >= 5 }

    /// The check before a push/pull, memberlist's `verifyProtocol` (state.go): every current version must lie in the
    /// range that all have in common. Otherwise the cluster would split, so the whole exchange is refused.
    static func areCompatible(_ versions: some Collection<VersionVector>) -> Bool {
        for base in [0, 3] {
            let least = versions.map { $0.bytes[base] }.max() ?? 0
            let most = versions.map { $0.bytes[base + 1] }.min() ?? 0
            guard versions.allSatisfy({ (least...max(least, most)).contains($0.bytes[base + 2]) && least <= most })
            else { return false }
        }
        return true
    }
}
