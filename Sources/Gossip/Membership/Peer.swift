internal import NIOCore

/// The core's record of another member.
struct Peer: Sendable {
    /// What this node has learnt about whether it can reach the member's advertised address.
    enum AddressCheck: Equatable, Sendable {
        case untested
        /// A probe has failed, and none has ever succeeded.
        case failed
        /// After that failure, the member responded as a seed at this other address.
        case respondsElsewhere(NodeAddress)
        case reachable
    }

    let name: String
    var address: NodeAddress
    var state: MemberState
    var incarnation: UInt32
    var versions: VersionVector
    var meta: [UInt8] {
        didSet { self.readMeta() }
    }
    /// When the member entered its current state.
    var since: NIODeadline
    /// The Lamport time of the last forwarded Serf intent about this member.
    var intentTime: UInt64 = 0
    var roundTrip: TimeAmount?
    /// Whether the member was declared dead on external evidence, rather than after a suspicion.
    var isProvenDead = false
    var addressCheck: AddressCheck = .untested

    private(set) var tags: [String: String] = [:]
    private(set) var bootEpoch: UInt64?

    init(_ alive: Alive, _ address: NodeAddress, _ versions: VersionVector, now: NIODeadline) {
        self.name = alive.node
        self.address = address
        self.state = .alive
        self.incarnation = alive.incarnation
        self.versions = versions
        self.meta = alive.meta
        self.since = now
        self.readMeta()
    }

    private mutating func readMeta() {
        self.tags = SerfTags.decode(self.meta)
        self.bootEpoch = self.tags[Member.epochTag].flatMap(UInt64.init)
    }

    /// Records the round-trip time of a direct ping. It is smoothed as in TCP, so that one slow ack has little effect.
    mutating func tookRoundTrip(_ time: TimeAmount) {
        self.addressCheck = .reachable
        let last = self.roundTrip ?? time
        self.roundTrip = .nanoseconds(last.nanoseconds + (time.nanoseconds - last.nanoseconds) / 8)
    }

    /// Whether the peer is alive or suspect, and so counts as a member.
    var isActive: Bool { self.state == .alive || self.state == .suspect }

    var alive: Alive {
        Alive(
            incarnation: self.incarnation,
            node: self.name,
            address: self.address.bytes,
            port: self.address.port,
            meta: self.meta,
            versions: self.versions.bytes
        )
    }

    var member: Member {
        Member(
            name: self.name,
            address: self.address.host,
            port: Int(self.address.port),
            state: self.state,
            incarnation: self.incarnation,
            tags: self.tags,
            bootEpoch: self.bootEpoch,
            isLocal: false,
            roundTripMicroseconds: self.roundTrip.map { $0.nanoseconds / 1_000 }
        )
    }
}
