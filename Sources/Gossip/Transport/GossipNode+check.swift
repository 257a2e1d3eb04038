internal import NIOCore
internal import NIOPosix

/// Runs the checks that `start` makes, without starting a node.
extension GossipNode {
    /// Validates a configuration, and logs a warning if other nodes may be unable to reach this one.
    ///
    /// - Throws: `GossipError`.
    package static func check(_ configuration: GossipConfiguration) async throws {
        try configuration.validate()
        let loop = MultiThreadedEventLoopGroup.singleton.next()
        let bind = try await Resolver.addresses(configuration.bindAddress, configuration.port, loop)[0]
        let own = try await OwnAddress.find(configuration, bind: bind, port: configuration.port, loop: loop)
        own.warn(configuration.logger)
    }

    /// Checks whether the sockets could be opened.
    ///
    /// - Parameter isPortSkipped: Checks only whether the address is this host's.
    /// - Throws: `GossipError`.
    package static func checkSockets(host: String, port: Int, isPortSkipped: Bool) async throws {
        let loop = MultiThreadedEventLoopGroup.singleton.next()
        let bind = try await Resolver.addresses(host, port, loop)[0]
        try await GossipSockets.check(bind, isPortSkipped: isPortSkipped, loop: loop)
    }
}
