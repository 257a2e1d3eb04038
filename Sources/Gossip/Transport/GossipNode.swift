internal import Logging
package import NIOCore
internal import NIOPosix
internal import Synchronization

#if canImport(Glibc)
internal import Glibc
#else
internal import Darwin
#endif

/// A cluster member. This is the module's only entry point.
///
/// The node has its own event loop, so that other work in the process cannot delay it and make it appear dead.
package final class GossipNode: Sendable {
    private let group: MultiThreadedEventLoopGroup
    package let loop: any EventLoop
    private let shell: NIOLoopBound<GossipShell>
    private let bootEpoch: UInt64
    private let isEncrypted: Bool
    /// Set before the event loop ends, because a task submitted to a stopped loop never completes.
    private let isShutDown = Atomic(false)
    /// The bound port, which is the same for UDP and TCP.
    package let boundPort: Int
    /// The address that this node advertises to other members.
    package let advertisedAddress: (host: String, port: Int)

    private init(
        group: MultiThreadedEventLoopGroup,
        shell: NIOLoopBound<GossipShell>,
        bootEpoch: UInt64,
        isEncrypted: Bool,
        boundPort: Int,
        advertisedAddress: (host: String, port: Int)
    ) {
        self.group = group
        self.loop = group.next()
        self.shell = shell
        self.bootEpoch = bootEpoch
        self.isEncrypted = isEncrypted
        self.boundPort = boundPort
        self.advertisedAddress = advertisedAddress
    }

    /// Opens the sockets and begins to join the cluster, without waiting for the join.
    ///
    /// - Parameter onEvent: Called on the gossip event loop, in order; must not block.
    package static func start(
        _ configuration: GossipConfiguration,
        onEvent: @escaping @Sendable (MembershipEvent) -> Void
    ) async throws -> GossipNode {
        try configuration.validate()
        let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
        do {
            return try await self.start(configuration, group, onEvent)
        } catch {
            try await group.shutdownGracefully()
            throw error
        }
    }

    private static func start(
        _ configuration: GossipConfiguration,
        _ group: MultiThreadedEventLoopGroup,
        _ onEvent: @escaping @Sendable (MembershipEvent) -> Void
    ) async throws -> GossipNode {
        let loop = group.next()
        // The first address is enough, because a socket is bound to only one address.
        let bind = try await Resolver.addresses(configuration.bindAddress, configuration.port, loop)[0]
        let shell = try await loop.submit {
            NIOLoopBound(
                GossipShell(configuration, bindAddress: bind, loop: loop, onEvent: onEvent),
                eventLoop: loop
            )
        }.get()
        let sockets = try await GossipSockets.bind(
            bind,
            shell: shell,
            loop: loop,
            prepare: configuration.prepareListener
        )
        let own = try await OwnAddress.find(configuration, bind: bind, port: sockets.port, loop: loop)
        own.warn(configuration.logger)
        let address = own.address
        let settings = GossipCore.Settings(
            name: configuration.name,
            address: address,
            bootEpoch: configuration.bootEpoch,
            tags: configuration.tags,
            incarnation: UInt32(clamping: time(nil)),
            profile: configuration.profile,
            seedCount: configuration.seeds.count,
            rememberedMembers: configuration.rememberedMembers.compactMap { RememberedMember($0) },
            packetBytesMax: configuration.packetBytesMax - configuration.sealing.packetOverhead,
            compresses: configuration.compresses,
            allowsPublicAddresses: configuration.keyRing != nil,
            randomSeed: UInt64.random(in: .min ... .max)
        )
        try await loop.submit { shell.value.begin(sockets, settings) }.get()
        return GossipNode(
            group: group,
            shell: shell,
            bootEpoch: configuration.bootEpoch,
            isEncrypted: configuration.keyRing != nil,
            boundPort: sockets.port,
            advertisedAddress: (address.host, Int(address.port))
        )
    }

    // MARK: Membership

    /// All members that are known, this node first; empty after `shutdown`.
    package func members() async -> [Member] {
        await self.onLoop { $0.core?.members ?? [] } ?? []
    }

    /// The members from before this node's restart that had not left and have not responded since.
    package func missingStoredMembers() async -> [String] {
        let names: [String]? = await self.onLoop { (shell: GossipShell) -> [String] in
            shell.core?.missingStoredMembers ?? []
        }
        return names ?? []
    }

    /// The members that have left gracefully, and have not returned or been forgotten.
    package func stoppedMembers() async -> [String] {
        await self.onLoop { (shell: GossipShell) -> [String] in shell.core?.stopped.map(\.name) ?? [] } ?? []
    }

    /// The failing seeds, as `HOST:PORT`; empty if this node has reached a seed or remembers a cluster.
    package func unreachedSeeds() async -> [String] {
        await self.onLoop { shell in shell.core?.unreachedSeeds.map(shell.describe(seed:)) ?? [] } ?? []
    }

    /// The seeds that respond, but not at the addresses that they advertise.
    package func misaddressedSeeds() async -> [MisaddressedSeed] {
        await self.onLoop { shell in shell.core?.misaddressedSeeds ?? [] } ?? []
    }

    /// Whether this node is alone and has no seed but itself; nil until its seeds have been tried.
    package func isLoneSeed() async -> Bool? {
        await self.onLoop { shell in shell.core?.activeCount == 0 ? shell.core?.isOwnOnlySeed : false } ?? false
    }

    /// Whether this node is alone because its cluster key does not match the cluster's.
    package func isRejected() async -> Bool {
        let isRejected: Bool? = await self.onLoop { (shell: GossipShell) -> Bool in
            guard let core: GossipCore = shell.core, core.activeCount == 0 else { return false }
            return shell.keyMismatches.isRejected(hasJoined: core.hasMergedPeerState, now: .now())
        }
        return isRejected ?? false
    }

    package func statistics() async -> GossipStatistics {
        await self.onLoop { $0.statistics } ?? GossipStatistics()
    }

    /// Replaces this node's tags and tells everyone at once.
    package func setTags(_ tags: [String: String]) async throws(GossipError) {
        try await self.changeTags { _ in tags }
    }

    package func addTag(_ name: String, _ value: String) async throws(GossipError) {
        try await self.changeTags { $0.merging([name: value]) { $1 } }
    }

    private func changeTags(
        _ change: @escaping @Sendable ([String: String]) -> [String: String]
    ) async throws(GossipError) {
        let refused: [String: String]?? = await self.onLoop { shell in
            var refused: [String: String]?
            shell.drive { core, now in
                let tags: [String: String] = change(core.tags)
                guard let directives = core.setTags(tags, now: now) else {
                    refused = tags
                    return []
                }
                return directives
            }
            return refused
        }
        guard let refused else { throw .closed }
        if let refused { throw .tagsTooLarge(bytes: SerfTags.encode(refused, bootEpoch: self.bootEpoch).count) }
    }

    /// Replaces the keys for all further traffic.
    ///
    /// Members that lack the primary key drop this node's messages. So add a new key to every member before making it
    /// primary anywhere, and remove the old key once no member uses it as its primary key.
    ///
    /// - Throws: `startedWithoutKeys`, because members with and without encryption cannot communicate.
    package func setKeyRing(_ ring: KeyRing) throws(GossipError) {
        guard self.isEncrypted else { throw .startedWithoutKeys }
        guard !self.isShutDown.load(ordering: .acquiring) else { throw .closed }
        self.loop.execute { self.shell.value.setKeyRing(ring) }
    }

    /// Applies an operation to the keys of all members, including Serf agents. This node applies the operation first,
    /// and asks no other member if that fails.
    ///
    /// - Returns: each member's response, after a few seconds at most.
    /// - Throws: `KeyRefusal` if this node refuses, `startedWithoutKeys`, `closed`.
    package func performOnKeys(_ operation: KeyOperation) async throws -> KeyReport {
        guard self.isEncrypted else { throw GossipError.startedWithoutKeys }
        guard !self.isShutDown.load(ordering: .acquiring) else { throw GossipError.closed }
        return try await self.loop.flatSubmit { self.shell.value.performEverywhere(operation) }.get()
    }

    /// Declares a member dead on external evidence, such as a broken link followed by a refused connection. The
    /// declaration is broadcast immediately, without a suspicion. A member that is still alive refutes it and rejoins.
    ///
    /// - Parameter bootEpoch: The run that the evidence concerns; other runs are unaffected. nil matches any run.
    package func confirmDead(name: String, bootEpoch: UInt64?) {
        guard !self.isShutDown.load(ordering: .acquiring) else { return }
        self.loop.execute {
            self.shell.value.drive { $0.confirmDead(name, bootEpoch: bootEpoch, now: $1) }
        }
    }

    package static let memberNameBytesMax: Int = GossipCore.nameBytesMax

    package func presence(of name: String) async -> MemberPresence {
        let presence: MemberPresence? = await self.onLoop { (shell: GossipShell) -> MemberPresence in
            shell.core?.presence(of: name) ?? .unknown
        }
        return presence ?? .unknown
    }

    /// Removes a departed member from this node's member list and stored members. A live member is not removed.
    ///
    /// - Returns: The member's presence before the call.
    package func removeDeparted(_ name: String) async -> MemberPresence {
        let presence: MemberPresence? = await self.onLoop { (shell: GossipShell) -> MemberPresence in
            let before: MemberPresence = shell.core?.presence(of: name) ?? .unknown
            shell.drive { $0.removeDeparted(name, now: $1) }
            shell.storeRememberedMembersNow()
            return before
        }
        return presence ?? .unknown
    }

    /// Tells everyone that this node leaves, and returns when they have been told, within about a second.
    package func leave() async {
        guard !self.isShutDown.load(ordering: .acquiring) else { return }
        // This fails only if the loop has shut down, when no leave can be sent anyway.
        try? await self.loop.flatSubmit { self.shell.value.leave() }.get()
    }

    /// Closes the sockets. Unless `leave` was called first, the other members eventually declare this node dead.
    package func shutdown() async {
        _ = await self.onLoop { $0.close() }
        guard !self.isShutDown.exchange(true, ordering: .acquiringAndReleasing) else { return }
        // This fails only if the group has already been shut down.
        try? await self.group.shutdownGracefully()
    }

    /// Closes the UDP socket as a network error would. Tests use it to check the recovery.
    func breakDatagrams() async {
        _ = await self.onLoop { $0.breakDatagrams() }
    }

    private func onLoop<Value: Sendable>(_ body: @escaping @Sendable (GossipShell) -> Value) async -> Value? {
        guard !self.isShutDown.load(ordering: .acquiring) else { return nil }
        // Fails only when the loop has been shut down.
        return try? await self.loop.submit { body(self.shell.value) }.get()
    }
}
