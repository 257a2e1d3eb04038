internal import Logging
internal import NIOCore

/// The address that a node advertises to other members.
struct OwnAddress: Equatable, Sendable {
    /// Why other members may be unable to reach this node at the address.
    enum Warning: Equatable, Sendable {
        /// This host has only a loopback address.
        case loopback
        /// Without a cluster key, other nodes accept only private addresses.
        case publicWithoutKey
        /// The socket does not support this address family.
        case family
    }

    let address: NodeAddress
    let warning: Warning?

    // MARK: Choosing

    /// Chooses an address if none is configured: the source of a route to a seed, else a private address, else a public
    /// one, else loopback. Addresses that the socket cannot use are skipped.
    ///
    /// - Parameters:
    ///   - bind: The bound address. It is unspecified for all addresses, and `::` covers both families.
    ///   - routes: The source addresses of the routes to the seeds.
    ///   - interfaces: All addresses of this host, in the system's order.
    static func choose(
        bind: NodeAddress,
        routes: [NodeAddress],
        interfaces: [NodeAddress],
        isEncrypted: Bool
    ) -> OwnAddress {
        guard bind.isUnspecified else { return Self.evaluate(bind, bind: bind, isEncrypted: isEncrypted) }
        let known = interfaces.filter { bind.canReach($0) && !$0.isUnspecified }
        // Skip IPv6 link-local addresses, because they need a zone identifier, which cannot be advertised. An IPv4
        // link-local address works on its own network.
        let usable = known.filter { !$0.isLoopback && !($0.isLinkLocal && !$0.isIPv4) }
        let preferred = usable.filter { $0.isIPv4 == bind.isIPv4 } + usable.filter { $0.isIPv4 != bind.isIPv4 }
        let sources = routes.filter { bind.canReach($0) && !$0.isUnspecified }
        let found =
            sources.first { !$0.isLoopback }
            ?? sources.first
            ?? preferred.first { $0.isPrivate && !$0.isLinkLocal }
            ?? preferred.first { !$0.isPrivate }
            ?? preferred.first
        if let found { return Self.evaluate(found, bind: bind, isEncrypted: isEncrypted) }
        return OwnAddress(address: .loopback(ipv4: bind.isIPv4), warning: .loopback)
    }

    /// Checks whether other nodes may be unable to reach a configured or chosen address.
    static func evaluate(_ address: NodeAddress, bind: NodeAddress, isEncrypted: Bool) -> OwnAddress {
        if !bind.canReach(address) { return OwnAddress(address: address, warning: .family) }
        return OwnAddress(address: address, warning: address.isPrivate || isEncrypted ? nil : .publicWithoutKey)
    }

    // MARK: Finding

    /// Determines the address from the settings, DNS, the routing table and the network interfaces.
    static func find(
        _ configuration: GossipConfiguration,
        bind: NodeAddress,
        port: Int,
        loop: any EventLoop
    ) async throws -> OwnAddress {
        let isEncrypted = configuration.keyRing != nil
        if let advertise = configuration.advertise {
            let addresses = try await Resolver.addresses(advertise.host, advertise.port ?? port, loop)
            let address = addresses.first(where: bind.canReach) ?? addresses[0]
            return Self.evaluate(address, bind: bind, isEncrypted: isEncrypted)
        }
        let routes = bind.isUnspecified ? await Self.routes(to: configuration.seeds, bind: bind, loop) : []
        let chosen = Self.choose(
            bind: bind,
            routes: routes,
            interfaces: Resolver.interfaceAddresses(),
            isEncrypted: isEncrypted
        )
        return OwnAddress(address: chosen.address.with(port: UInt16(clamping: port)), warning: chosen.warning)
    }

    /// The source addresses of the routes to the seeds, which are all looked up at the same time. A seed that has no
    /// address yet is skipped here; joining tries it again.
    private static func routes(
        to seeds: [GossipConfiguration.Seed],
        bind: NodeAddress,
        _ loop: any EventLoop
    ) async -> [NodeAddress] {
        let lookups = seeds.map {
            Resolver.resolve($0.host, port: UInt16(clamping: max(1, $0.port)), on: loop, timeout: .seconds(2))
        }
        var routes: [NodeAddress] = []
        for (seed, lookup) in zip(seeds, lookups) {
            guard case .success(let targets)? = try? await lookup.get() else { continue }
            routes += targets.filter { Self.isRoute($0, of: seed.host, bind: bind) }
                .compactMap { Resolver.sourceAddress(towards: $0) }
        }
        return routes
    }

    /// Whether the route to a seed's address shows how other nodes see this one. A loopback route does not, unless the
    /// seed names loopback explicitly, because many hosts resolve their own name to 127.0.1.1.
    static func isRoute(_ address: NodeAddress, of host: String, bind: NodeAddress) -> Bool {
        guard bind.canReach(address) else { return false }
        return !address.isLoopback || host == "localhost" || NodeAddress(literal: host, port: 0) != nil
    }

    // MARK: Logging

    func warn(_ logger: Logger) {
        let metadata: Logger.Metadata = ["address": "\(self.address)"]
        switch self.warning {
        case nil: break
        case .loopback:
            logger.notice(
                "only a loopback address was found; nodes on other hosts cannot reach this node; set --advertise",
                metadata: metadata
            )
        case .publicWithoutKey:
            logger.warning(
                """
                this node's gossip address is public; other nodes ignore it without a cluster key; set \
                --cluster-key-file or --cluster-secret, or set --advertise to a private address
                """,
                metadata: metadata
            )
        case .family:
            logger.warning(
                """
                the advertised and bound gossip addresses use different IP versions; this node is unreachable at the \
                advertised address; set --bind to an address of the same IP version
                """,
                metadata: metadata
            )
        }
    }
}

extension NodeAddress {
    /// Whether a socket that is bound to this address can reach the other one.
    func canReach(_ other: NodeAddress) -> Bool {
        // A socket that is bound to `::` supports IPv4 too, in mapped form.
        self.isIPv4 == other.isIPv4 || !self.isIPv4 && self.isUnspecified
    }

    /// The resolved addresses that a socket bound to this address can reach.
    func usable(of outcome: Result<[NodeAddress], StreamFailure>) -> Result<[NodeAddress], StreamFailure> {
        outcome.flatMap { addresses in
            let usable = addresses.filter(self.canReach)
            guard usable.isEmpty, !addresses.isEmpty else { return .success(usable) }
            let families = self.isIPv4 ? ("IPv6", "IPv4") : ("IPv4", "IPv6")
            return .failure(
                .unreachable(
                    "the host has only \(families.0) addresses, but gossip is bound to \(families.1); set --bind"
                )
            )
        }
    }

    func with(port: UInt16) -> NodeAddress { NodeAddress(bytes: self.bytes, port: port) ?? self }
}
