import NIOCore
import NIOPosix
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// This host's addresses, and whether other hosts can be reached.
struct HostNetwork {
    enum Reply {
        case accepted
        case refused
        case unresponsive
    }

    private let devices: [NIONetworkDevice]

    init() throws {
        self.devices = try System.enumerateDevices().filter { $0.address?.ipAddress != nil }
    }

    /// The addresses at which other hosts may reach this one.
    var addresses: [String] {
        self.devices.compactMap { $0.address?.ipAddress }.filter {
            !$0.hasPrefix("127.") && $0 != "::1" && !$0.hasPrefix("fe80:")
        }
    }

    func has(_ host: String) -> Bool { self.device(of: host) != nil }

    /// The one entry of a list of addresses or names that is this host.
    func ownAddress(among hosts: [String], advice: String) throws(SetupError) -> String {
        let own: [String] = hosts.filter(self.has)
        guard own.count < 2 else {
            throw SetupError("\(own.joined(separator: " and ")) are the same host; list one address for each host")
        }
        guard let address: String = own.first else {
            throw SetupError(
                """
                this host has none of the addresses \(hosts.joined(separator: ", ").escaped), but \
                \(self.addresses.isEmpty ? "only loopback" : self.addresses.joined(separator: ", ")); \(advice)
                """
            )
        }
        return address
    }

    /// The interface on whose network an IPv4 address lies, other than as its network or broadcast address.
    func interface(for virtual: String) -> String? {
        guard let wanted: UInt32 = Self.number(Self.literal(virtual)) else { return nil }
        return self.devices.first { device in
            guard let own: UInt32 = Self.number(device.address), let mask: UInt32 = Self.number(device.netmask) else {
                return false
            }
            return own & mask == wanted & mask && wanted & ~mask != 0 && wanted & ~mask != ~mask
        }.map(Self.interfaceName)
    }

    /// The IPv4 addresses of an interface, including those of its aliases.
    func addresses(on interface: String) -> [String] {
        self.devices.filter { Self.interfaceName($0) == interface && $0.address?.protocol == .inet }
            .compactMap { $0.address?.ipAddress }
    }

    /// Nil unless the text is an IP address.
    static func literal(_ text: String) -> SocketAddress? { try? SocketAddress(ipAddress: text, port: 0) }

    /// Nil if the name is unknown.
    static func resolve(_ host: String, port: Int = 0) -> SocketAddress? {
        try? SocketAddress.makeAddressResolvingHost(host, port: port)
    }

    /// Opens a TCP connection and closes it.
    static func probe(_ host: String, port: Int) -> Reply {
        guard let address: SocketAddress = Self.resolve(host, port: port) else { return .unresponsive }
        do {
            let bootstrap = ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            try bootstrap.connectTimeout(.seconds(3)).connect(to: address).wait().close(promise: nil)
            return .accepted
        } catch {
            return (error as? IOError)?.errnoCode == ECONNREFUSED ? .refused : .unresponsive
        }
    }

    private func device(of host: String) -> NIONetworkDevice? {
        let address: String? = Self.resolve(host)?.ipAddress
        return self.devices.first { $0.address?.ipAddress == address }
    }

    /// The system lists an alias under its label, such as `eth0:1`, which is not the name of an interface.
    private static func interfaceName(_ device: NIONetworkDevice) -> String { String(device.name.prefix { $0 != ":" }) }

    private static func number(_ address: SocketAddress?) -> UInt32? {
        guard let address, address.protocol == .inet else { return nil }
        // The bytes do not leave the closure.
        return address.withIPBytes { $0.reduce(0) { $0 << 8 | UInt32($1) } }
    }
}
