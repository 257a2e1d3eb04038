import ArgumentParser
import Dunlin
import DunlinControl
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node wake`: makes the clients of the virtual address's previous holder reconnect.
///
/// The command sends each client unexpected TCP ACKs. The client responds with its connection's sequence numbers, and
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
    /// What each client is sent in a round. The connection tracking of a NAT router or firewall drops an ACK if either
    /// of its numbers is ahead of the connection's, which are unknown here. Of two numbers that are half the range
    /// apart, one is behind, so one of the four ACKs passes. Trackers that also drop numbers that are far behind, as
    /// older Linux kernels do, still let the SYN-ACK pass, and a client responds to it in the same way.
    private static let segments: [EmptySegment] = [
        EmptySegment(sequence: 1, acknowledgement: 1),
        EmptySegment(sequence: 1, acknowledgement: 1 << 31),
        EmptySegment(sequence: 1 << 31, acknowledgement: 1),
        EmptySegment(sequence: 1 << 31, acknowledgement: 1 << 31),
        EmptySegment(sequence: 1, acknowledgement: 1, hasSYN: true),
    ]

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
        // If the node exits meanwhile, report an error instead of being killed by SIGPIPE.
        signal(SIGPIPE, SIG_IGN)
        var endpoints: [VirtualClient.Endpoint]?
        var failure: ControlFailure?
        var woken: Set<VirtualClient.Endpoint> = []
        for pause in [0] + Self.pauses {
            usleep(pause * 1000)
            // The node is busy during a failover. If it does not respond, this round uses the previous list.
            do throws(ControlFailure) {
                let client = try NodeFinder(wanted: self.options.node).find()
                endpoints = try client.send(StaleConnectionsRequest(), within: .seconds(10)).items
            } catch {
                failure = error
            }
            woken.formUnion(Self.wake(endpoints ?? [], through: socket))
        }
        if endpoints == nil, let failure { try NodeCommandOptions.fail("\(failure)") }
        try self.options.show(
            ["connections": woken.count],
            text: "Connections of the previous holder: \(woken.count)\n"
        )
    }

    /// - Returns: the endpoints to which a segment was sent.
    private static func wake(
        _ endpoints: [VirtualClient.Endpoint],
        through socket: RawSocket
    ) -> Set<VirtualClient.Endpoint> {
        let clients = endpoints.compactMap { endpoint in IPv4Address(endpoint.host).map { (endpoint, $0) } }
        var reached: Set<VirtualClient.Endpoint> = []
        // Every client gets its first segment before any gets its second, in case a queue on the way overflows.
        for segment in Self.segments {
            for (endpoint, host) in clients where socket.send(segment.header(for: endpoint), checksumAt: 16, to: host) {
                reached.insert(endpoint)
            }
        }
        return reached
    }
}

/// A TCP segment without data.
private struct EmptySegment {
    let sequence: UInt32
    let acknowledgement: UInt32
    var hasSYN: Bool = false

    /// The header has the ACK flag and a window of 1,024 bytes. Its checksum is not set.
    func header(for endpoint: VirtualClient.Endpoint) -> [UInt8] {
        let numbers = [self.sequence, self.acknowledgement].flatMap { [UInt16($0 >> 16), UInt16($0 & 0xFFFF)] }
        let flags: UInt16 = self.hasSYN ? 0x5012 : 0x5010
        return ([endpoint.localPort, endpoint.port] + numbers + [flags, 1024, 0, 0]).flatMap(RawSocket.bytes)
    }
}
