import DunlinControl

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// What this host's network interfaces show about the virtual address.
struct HostAddressState: Equatable, Sendable {
    var isHeld: Bool = false
    /// An interface that is up has another address on the same network.
    var isInterfaceUp: Bool = false

    /// Nil if the system does not list its addresses, as when the process has no file descriptor left.
    static func read(_ address: IPv4Address) -> HostAddressState? {
        // The list is valid until it is freed, and each `sockaddr_in` has its address at offset 4.
        var list: UnsafeMutablePointer<ifaddrs>?
        guard getifaddrs(&list) == 0 else { return nil }
        defer { freeifaddrs(list) }
        func number(_ pointer: UnsafeMutablePointer<sockaddr>?) -> UInt32? {
            pointer.map { UInt32(bigEndian: UnsafeRawPointer($0).load(fromByteOffset: 4, as: UInt32.self)) }
        }
        var state = HostAddressState()
        var next = list
        while let interface = next?.pointee {
            next = interface.ifa_next
            // keepalived briefly adds the address to the loopback interface after it has released it.
            guard interface.ifa_addr?.pointee.sa_family == sa_family_t(AF_INET),
                interface.ifa_flags & UInt32(IFF_LOOPBACK) == 0, let own = number(interface.ifa_addr),
                let mask = number(interface.ifa_netmask)
            else { continue }
            if own == address.number {
                state.isHeld = true
            } else if interface.ifa_flags & UInt32(IFF_RUNNING) != 0, own & mask == address.number & mask {
                state.isInterfaceUp = true
            }
        }
        return state
    }
}
