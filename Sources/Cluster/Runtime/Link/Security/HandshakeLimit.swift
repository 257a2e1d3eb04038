import NIOCore
import Support

/// Limits the number of unauthenticated connections.
struct HandshakeLimit: Sendable {
    /// The addresses that one remote host can use: one IPv4 or private IPv6 address, or a public IPv6 /64 network.
    struct Source: Hashable, Sendable {
        let bytes: [UInt8]

        init(_ address: SocketAddress) {
            let isPrivate = AddressRule.isPrivate(address)
            self.bytes = address.withIPBytes { bytes in
                // A listener for IPv6 and IPv4 sees an IPv4 address mapped into IPv6.
                let address = bytes.unmappedIP
                return Array(address.prefix(address.count == 4 || isPrivate ? address.count : 8))
            }
        }
    }

    let most: Int
    let mostOfSource: Int
    private(set) var open = 0
    private var sources: [Source: Int] = [:]

    init(most: Int, mostOfSource: Int) {
        self.most = most
        self.mostOfSource = mostOfSource
    }

    /// - Parameter isOfMember: whether a member has this address. If so, connections from other addresses cannot crowd
    ///   it out.
    /// - Returns: whether the connection is accepted. If so, `onClosed` must follow.
    mutating func onOpened(_ source: Source, isOfMember: Bool) -> Bool {
        guard self.open < self.most || isOfMember, self.sources[source, default: 0] < self.mostOfSource else {
            return false
        }
        self.open += 1
        self.sources[source, default: 0] += 1
        return true
    }

    /// The connection is closed, or its initiator has been identified as a member.
    mutating func onClosed(_ source: Source) {
        self.open -= 1
        guard let count = self.sources[source] else { return }
        self.sources[source] = count > 1 ? count - 1 : nil
    }
}
