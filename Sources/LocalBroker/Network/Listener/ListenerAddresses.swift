import NIOCore
import NIOPosix

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Opens the TCP sockets of a listener, whose host may stand for several addresses.
package enum ListenerAddresses {
    /// Opens the sockets for a moment.
    ///
    /// - Parameter port: the listener's port, or 0 to check only the addresses.
    /// - Throws: the `BrokerError` with which a start would fail.
    package static func check(_ listener: BrokerConfiguration.Listener, port: Int) async throws {
        let channels: [any Channel] = try await Self.open(listener, port: port) {
            ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
                .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
                .serverChannelOption(.autoRead, value: false)
        }
        await Self.closeAll(channels)
    }

    /// Opens a socket on each of the listener's addresses that this host has. All have the same port.
    ///
    /// - Returns: at least one channel.
    /// - Throws: `BrokerError`, after closing the sockets that were opened.
    static func open(
        _ listener: BrokerConfiguration.Listener,
        port: Int,
        makeBootstrap: () -> ServerBootstrap
    ) async throws -> [any Channel] {
        guard (0...65_535).contains(port) else { throw Self.failure(listener, "the port must be 0 to 65535") }
        let addresses: [SocketAddress] = try await NIOThreadPool.singleton.runIfActive {
            try Self.resolve(listener)
        }
        let ipv6Only: ChannelOptions.Types.SocketOption = ChannelOptions.Types.SocketOption(
            level: NIOBSDSocket.OptionLevel.ipv6,
            name: NIOBSDSocket.Option.ipv6_v6only
        )
        var channels: [any Channel] = []
        var reason: String = "it has no address of the requested IP version"
        for var address in addresses {
            address.port = channels.first?.localAddress?.port ?? port
            var bootstrap: ServerBootstrap = makeBootstrap()
            if listener.ipVersion == .v6 { bootstrap = bootstrap.serverChannelOption(ipv6Only, value: 1) }
            do {
                let channel: any Channel = try await bootstrap.bind(to: address).get()
                channels.append(channel)
            } catch let error as IOError where error.errnoCode == EADDRNOTAVAIL || error.errnoCode == EAFNOSUPPORT {
                // For example ::1 on a host without IPv6.
                reason = ListenFailure.reason(error)
            } catch {
                await Self.closeAll(channels)
                throw Self.failure(listener, ListenFailure.reason(error))
            }
        }
        guard !channels.isEmpty else { throw Self.failure(listener, reason) }
        return channels
    }

    static func closeAll(_ channels: [any Channel]) async {
        for channel in channels {
            // This fails only if the channel is closed already.
            try? await channel.close().get()
        }
    }

    /// Blocks while a host name is looked up.
    private static func resolve(_ listener: BrokerConfiguration.Listener) throws -> [SocketAddress] {
        let addresses: [SocketAddress]
        if listener.host.lowercased() == "localhost" {
            // Many hosts files lack ::1, although clients may assume it (RFC 6761, section 6.3).
            addresses = Self.lookUp("127.0.0.1") + Self.lookUp("::1")
        } else if let own: [SocketAddress] = Self.interfaceAddresses(listener.host) {
            guard !own.isEmpty else { throw Self.failure(listener, "the network interface has no IP address") }
            addresses = own
        } else {
            addresses = Self.lookUp(listener.host)
        }
        guard !addresses.isEmpty else { throw Self.failure(listener, "cannot resolve host name \(listener.host)") }
        guard let version: BrokerConfiguration.Listener.IPVersion = listener.ipVersion else { return addresses }
        let family: NIOBSDSocket.ProtocolFamily = version == .v4 ? .inet : .inet6
        return addresses.filter { $0.protocol == family }
    }

    /// The first IPv4 and IPv6 address of a network interface, as in mosquitto; nil if there is no such interface.
    private static func interfaceAddresses(_ name: String) -> [SocketAddress]? {
        // A sandbox may forbid listing interfaces, which must not affect addresses and host names.
        let all: [NIONetworkDevice] = (try? System.enumerateDevices()) ?? []
        let devices: [NIONetworkDevice] = all.filter { $0.name == name }
        guard !devices.isEmpty else { return nil }
        let addresses: [SocketAddress] = devices.compactMap { $0.address }
        let families: [NIOBSDSocket.ProtocolFamily] = [.inet, .inet6]
        return families.compactMap { family in addresses.first { $0.protocol == family } }
    }

    /// All addresses of a host; empty if the lookup fails. NIO's public lookup returns only the first.
    private static func lookUp(_ host: String) -> [SocketAddress] {
        var hints: addrinfo = addrinfo()
        var list: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(host, nil, &hints, &list) == 0 else { return [] }
        defer { if let list { freeaddrinfo(list) } }
        var addresses: [SocketAddress] = []
        var entry: UnsafeMutablePointer<addrinfo>? = list
        while let info: addrinfo = entry?.pointee {
            entry = info.ai_next
            guard let pointer: UnsafeMutablePointer<sockaddr> = info.ai_addr else { continue }
            // The family determines the structure behind the pointer, which is copied before the list is freed.
            let bytes: UnsafeRawPointer = UnsafeRawPointer(pointer)
            let address: SocketAddress
            switch info.ai_family {
            case AF_INET: address = SocketAddress(bytes.load(as: sockaddr_in.self), host: host)
            case AF_INET6: address = SocketAddress(bytes.load(as: sockaddr_in6.self), host: host)
            default: continue
            }
            if !addresses.contains(address) { addresses.append(address) }
        }
        return addresses
    }

    private static func failure(_ listener: BrokerConfiguration.Listener, _ reason: String) -> BrokerError {
        .cannotListen(host: listener.host, port: listener.port, reason: reason)
    }
}
