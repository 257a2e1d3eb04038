import ArgumentParser
import Dunlin
import DunlinControl
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node wake`: makes the clients of the virtual address's previous holder reconnect.
///
/// The command sends each client an unexpected TCP ACK. The client responds with its connection's sequence numbers, and
/// this host's kernel, which does not know the connection, resets it. A connection that is open at this host is not
/// affected.
struct WakeCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "wake",
        abstract: "Make clients reconnect after the virtual address has moved.",
        discussion: "keepalived runs this command as root when this host takes the address."
    )

    /// The pauses between rounds, in milliseconds. Several rounds are needed, because a client may not know the new
    /// holder's Ethernet address yet, and Linux responds to an unexpected ACK at most twice a second.
    private static let pauses: [UInt32] = [100, 500, 600, 900, 900]
    private static let tcp: UInt8 = 6

    @Argument(help: "The virtual address, which this host must hold.")
    var address: String

    @OptionGroup var options: NodeCommandOptions

    func run() throws {
        guard let source = IPv4Address(self.address) else {
            throw ValidationError("'\(self.address.escaped)' is not an IPv4 address such as 10.0.0.100")
        }
        let socket: RawSocket
        do {
            socket = try RawSocket(protocol: Self.tcp, at: source)
        } catch {
            let reason =
                error.code == EADDRNOTAVAIL ? "this host does not hold it" : "\(error); run this command as root"
            try NodeCommandOptions.fail("cannot send from \(source): \(reason)")
        }
        var woken: Set<VirtualClient.Endpoint> = []
        for pause in [0] + Self.pauses {
            usleep(pause * 1000)
            for endpoint in try self.options.send(StaleConnectionsRequest()).items {
                guard let host = IPv4Address(endpoint.host) else { continue }
                if socket.send(Self.emptyAcknowledgement(endpoint), checksumAt: 16, to: host) { woken.insert(endpoint) }
            }
        }
        try self.options.show(
            ["connections": woken.count],
            text: "Connections of the previous holder: \(woken.count)\n"
        )
    }

    /// A TCP header with both sequence numbers 0, only the ACK flag, and a window of 1,024 bytes.
    private static func emptyAcknowledgement(_ endpoint: VirtualClient.Endpoint) -> [UInt8] {
        let ports = RawSocket.bytes(endpoint.localPort) + RawSocket.bytes(endpoint.port)
        return ports + [0, 0, 0, 0, 0, 0, 0, 0, 0x50, 0x10, 4, 0, 0, 0, 0, 0]
    }
}
