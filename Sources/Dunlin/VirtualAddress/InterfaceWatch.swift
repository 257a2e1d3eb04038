import Dispatch

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Calls a closure when an interface or an IPv4 address of this host changes. It uses no CPU time between changes.
///
/// @unchecked Sendable is safe because a dispatch source may be cancelled from any thread.
final class InterfaceWatch: @unchecked Sendable {
    private let source: any DispatchSourceRead

    /// Nil if the system sends no such notifications.
    init?(onChange: @escaping @Sendable () -> Void) {
        #if os(Linux)
        // NETLINK_ROUTE is protocol 0.
        let descriptor = socket(AF_NETLINK, CInt(SOCK_RAW.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue), 0)
        guard descriptor >= 0 else { return nil }
        // Swift cannot import `sockaddr_nl`, so this tuple has its fields: the family, padding, a port, and the groups
        // RTMGRP_LINK and RTMGRP_IPV4_IFADDR.
        let address: (UInt16, UInt16, UInt32, UInt32) = (UInt16(AF_NETLINK), 0, 0, 0x11)
        let isBound = withUnsafeBytes(of: address) {
            bind(descriptor, $0.baseAddress?.assumingMemoryBound(to: sockaddr.self), socklen_t($0.count)) == 0
        }
        guard isBound else {
            close(descriptor)
            return nil
        }
        self.source = DispatchSource.makeReadSource(
            fileDescriptor: descriptor,
            queue: DispatchQueue(label: "dunlin.address")
        )
        self.source.setEventHandler {
            // Any notification triggers the callback, so their contents and buffer overflows are ignored.
            var byte: UInt8 = 0
            while recv(descriptor, &byte, 1, 0) >= 0 || errno == ENOBUFS {}
            onChange()
        }
        self.source.setCancelHandler { close(descriptor) }
        self.source.activate()
        #else
        return nil
        #endif
    }

    deinit {
        self.source.cancel()
    }
}
