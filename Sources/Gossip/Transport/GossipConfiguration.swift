package import Logging
package import NIOCore
package import Support

/// The settings with which a node takes part in cluster membership.
package struct GossipConfiguration: Sendable {
    /// A host to join the cluster through.
    package struct Seed: Sendable, Equatable {
        /// A name or an address literal; a name is looked up anew for every attempt, and all its addresses are used.
        package var host: String
        package var port: Int

        package init(host: String, port: Int = GossipConfiguration.defaultPort) {
            self.host = host
            self.port = port
        }
    }

    /// The address that this node advertises to other members.
    package struct Advertised: Sendable, Equatable {
        /// An address literal, or a name that is looked up once, at the start.
        package var host: String
        /// The advertised port; nil to use the bound port.
        package var port: Int?

        package init(host: String, port: Int? = nil) {
            self.host = host
            self.port = port
        }
    }

    /// The port of memberlist and Serf.
    package static let defaultPort = 7_946
    /// memberlist's default packet size, which fits into an Ethernet frame with room for a tunnel's headers.
    package static let standardPacketBytesMax = 1_400
    /// The largest payload of UDP over IPv4.
    package static let packetBytesLimit = 65_507

    /// The node's name, which must be unique in the cluster.
    package var name: String
    /// The address to listen on, UDP and TCP; `0.0.0.0` for all.
    package var bindAddress: String
    /// The port for both UDP and TCP; 0 chooses a free one.
    package var port: Int
    /// If nil, the address is detected: the bind address if it is specific, else the source address of the route to a
    /// seed, else a private address of this host, else a public one.
    package var advertise: Advertised?
    package var seeds: [Seed]
    /// Members remembered from the previous run. They are probed for an hour from the start. Entries whose host is not
    /// an address literal are ignored.
    package var rememberedMembers: [KnownMember] = []
    /// Stores the members to be remembered at the next start, at most 64. Called on the gossip event loop soon after
    /// they have changed; must not block.
    package var storeRememberedMembers: (@Sendable ([KnownMember]) -> Void)?
    /// This node's tags, which must fit into 512 bytes in total. The key `epoch` is reserved.
    package var tags: [String: String]
    package var profile: GossipProfile
    /// Identifies this run of the node. A later run has a higher number, so the start time is a good choice.
    package var bootEpoch: UInt64
    /// The largest UDP payload sent; smaller for tunnels and mobile networks.
    package var packetBytesMax: Int
    /// Whether to compress messages when that makes them smaller. Every member can read both forms.
    package var compresses: Bool
    /// The keys that encrypt all gossip. If nil, gossip is plaintext and is limited to loopback and private addresses.
    package var keyRing: KeyRing?
    /// Applies an operation to the stored keys and returns the keys to use from now on. If nil, only the keys in memory
    /// change. A thrown error is sent to the requesting node, so it must contain no secrets. Calls are made serially,
    /// on a thread that may block.
    package var changeKeys: (@Sendable (KeyOperation) throws -> KeyRing)?
    /// Separates clusters that can reach each other: messages with a different label are dropped. Empty for no label,
    /// which Debian's Serf agents require.
    package var label: String
    /// Adds handlers to the listener for streams before it is opened, on its event loop.
    package var prepareListener: @Sendable (any Channel) throws -> Void = { _ in }
    package var logger: Logger

    package init(
        name: String,
        bindAddress: String = "0.0.0.0",
        port: Int = Self.defaultPort,
        advertise: Advertised? = nil,
        seeds: [Seed] = [],
        tags: [String: String] = [:],
        profile: GossipProfile = .lan,
        bootEpoch: UInt64,
        packetBytesMax: Int = Self.standardPacketBytesMax,
        compresses: Bool = false,
        keyRing: KeyRing? = nil,
        label: String = "",
        logger: Logger
    ) {
        self.name = name
        self.bindAddress = bindAddress
        self.port = port
        self.advertise = advertise
        self.seeds = seeds
        self.tags = tags
        self.profile = profile
        self.bootEpoch = bootEpoch
        self.packetBytesMax = packetBytesMax
        self.compresses = compresses
        self.keyRing = keyRing
        self.label = label
        self.logger = logger
    }

    /// Checks the values before anything is opened.
    func validate() throws(GossipError) {
        guard !self.name.isEmpty, self.name.utf8.count <= GossipCore.nameBytesMax else { throw .invalidName(self.name) }
        guard self.label.utf8.count <= Sealing.labelBytesMax else { throw .invalidLabel(self.label) }
        let minimum = Self.packetBytesMin(isEncrypted: self.keyRing != nil, label: self.label)
        guard (minimum...Self.packetBytesLimit).contains(self.packetBytesMax) else {
            throw .invalidPacketSize(self.packetBytesMax, minimum: minimum)
        }
        for port in [self.port] + self.seeds.map(\.port) + [self.advertise?.port ?? 1] {
            guard (0...65_535).contains(port) else { throw .invalidPort(port) }
        }
        let size = SerfTags.encode(self.tags, bootEpoch: self.bootEpoch).count
        guard size <= SerfTags.bytesMax else { throw .tagsTooLarge(bytes: size) }
    }

    /// Adds an optional tag, unless that would leave too little room for the tags that a running node adds.
    package mutating func addTagIfItFits(_ name: String, _ value: String) {
        let tags: [String: String] = self.tags.merging([name: value]) { $1 }
        if SerfTags.encode(tags, bootEpoch: self.bootEpoch).count <= SerfTags.bytesMax - 64 { self.tags = tags }
    }

    /// The smallest packet size that fits the largest message with its label and encryption.
    package static func packetBytesMin(isEncrypted: Bool, label: String) -> Int {
        1_000 + (isEncrypted ? KeyRing.overhead : 0) + (label.isEmpty ? 0 : 2 + label.utf8.count)
    }

    /// The label and keys for gossip traffic. A label that is too long is left out here, and `validate` reports it.
    var sealing: Sealing {
        let label = Array(self.label.utf8)
        return Sealing(label: label.count <= Sealing.labelBytesMax ? label : [], ring: self.keyRing)
    }
}

/// Why gossip could not start or rejected a value.
package enum GossipError: Error, Equatable, Sendable, CustomStringConvertible {
    case invalidName(String)
    case invalidPort(Int)
    case invalidPacketSize(Int, minimum: Int)
    case invalidLabel(String)
    /// A node that was started without keys cannot be given any.
    case startedWithoutKeys
    case tagsTooLarge(bytes: Int)
    case unresolvable(host: String, reason: String)
    case portInUse(transport: String, address: String)
    case cannotBind(transport: String, address: String, reason: String)
    case closed

    package var description: String {
        switch self {
        case .invalidName(let name): "the node name '\(name)' must be 1 to \(GossipCore.nameBytesMax) bytes long"
        case .invalidPort(let port): "\(port) is not a valid port"
        case .invalidPacketSize(let size, let minimum):
            "the packet size \(size) is not between \(minimum) and \(GossipConfiguration.packetBytesLimit)"
        case .invalidLabel(let label): "the label '\(label)' is longer than \(Sealing.labelBytesMax) bytes"
        case .startedWithoutKeys: "the node was started without cluster keys; restart it to enable encryption"
        case .tagsTooLarge(let bytes): "the tags are \(bytes) bytes long; the maximum is \(SerfTags.bytesMax)"
        case .unresolvable(let host, let reason): "cannot resolve '\(host)': \(reason)"
        case .portInUse(let transport, let address):
            "gossip port \(address)/\(transport) is in use; is another node running on this host?"
        case .cannotBind(let transport, let address, let reason):
            "cannot listen for gossip on \(address)/\(transport): \(reason)"
        case .closed: "gossip has been shut down"
        }
    }
}
