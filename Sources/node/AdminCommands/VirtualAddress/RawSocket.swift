package import Dunlin
package import DunlinControl
import NIOCore

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Sends and receives the packets of one IP protocol at one of this host's addresses. It needs root.
package final class RawSocket {
    private let descriptor: CInt
    private let source: IPv4Address
    private let number: UInt8

    /// - Parameter number: the IP protocol, such as 6 for TCP.
    /// - Throws: `EADDRNOTAVAIL` if this host does not have the address.
    package init(protocol number: UInt8, at source: IPv4Address) throws(SystemCallError) {
        #if canImport(Glibc)
        let descriptor = socket(AF_INET, CInt(SOCK_RAW.rawValue | SOCK_CLOEXEC.rawValue), CInt(number))
        #else
        let descriptor = socket(AF_INET, SOCK_RAW, CInt(number))
        #endif
        guard descriptor >= 0 else { throw .last }
        (self.descriptor, self.source, self.number) = (descriptor, source, number)
        #if os(Linux)
        // The send buffer is large, because packets for hosts that do not respond to ARP occupy it for seconds and must
        // not block other packets.
        self.set(SOL_SOCKET, SO_SNDBUFFORCE, to: 64 << 20)
        #endif
        // VRRP requires a TTL of 255.
        self.set(CInt(IPPROTO_IP), IP_TTL, to: 255)
        guard Self.withAddress(source, { Int(bind(descriptor, $0, $1)) }) == 0 else { throw .last }
    }

    deinit {
        close(self.descriptor)
    }

    /// Sets the packet's checksum, which covers both addresses as in TCP, and sends it without waiting.
    ///
    /// - Returns: false if the system refuses it.
    @discardableResult
    package func send(_ packet: [UInt8], checksumAt offset: Int, to destination: IPv4Address) -> Bool {
        var packet = packet
        packet.replaceSubrange(offset..<offset + 2, with: [0, 0])
        let header = self.source.bytes + destination.bytes + [0, self.number] + Self.bytes(UInt16(packet.count))
        packet.replaceSubrange(offset..<offset + 2, with: Self.bytes(Self.checksum(header + packet)))
        return Self.withAddress(destination) {
            sendto(self.descriptor, packet, packet.count, CInt(MSG_DONTWAIT), $0, $1)
        } >= 0
    }

    /// The next packet's sender and content; nil if none arrives in time.
    package func receive(withinMilliseconds time: Int) -> (sender: [UInt8], packet: [UInt8])? {
        var request = pollfd(fd: self.descriptor, events: Int16(POLLIN), revents: 0)
        var buffer = [UInt8](repeating: 0, count: 2048)
        guard poll(&request, 1, CInt(clamping: max(0, time))) == 1 else { return nil }
        let count = recv(self.descriptor, &buffer, 2048, CInt(MSG_DONTWAIT))
        let headerLength = Int(buffer[0] & 0x0F) * 4
        guard headerLength >= 20, count >= headerLength else { return nil }
        return (Array(buffer[12..<16]), Array(buffer[headerLength..<count]))
    }

    /// The value's bytes in network order.
    static func bytes(_ value: UInt16) -> [UInt8] { [UInt8(value >> 8), UInt8(value & 0xFF)] }

    /// The checksum of RFC 1071.
    private static func checksum(_ bytes: [UInt8]) -> UInt16 {
        var sum = bytes.enumerated().reduce(0) { $0 + Int($1.element) << ($1.offset.isMultiple(of: 2) ? 8 : 0) }
        while sum > 0xFFFF { sum = sum & 0xFFFF + sum >> 16 }
        return ~UInt16(sum)
    }

    /// Sets a socket option. Errors are ignored, because the socket also works without these options.
    private func set(_ level: CInt, _ option: CInt, to value: CInt) {
        var value = value
        setsockopt(self.descriptor, level, option, &value, socklen_t(MemoryLayout<CInt>.size))
    }

    private static func withAddress(_ address: IPv4Address, _ body: (UnsafePointer<sockaddr>, socklen_t) -> Int) -> Int
    {
        // Four bytes are always a valid address. The pointer does not leave the closure.
        let value = try? SocketAddress(packedIPAddress: ByteBuffer(bytes: address.bytes), port: 0)
        return value?.withSockAddr { body($0, socklen_t($1)) } ?? -1
    }
}
