package import NIOCore
import Support

/// The part of a client's network address that limits apply to: an IPv4 address, or the /64 prefix of an IPv6 address,
/// since one client may control that whole network.
package struct AddressOrigin: Hashable, Sendable {
    var family: UInt8
    var bits: UInt64
}

extension AddressOrigin {
    package init?(_ address: SocketAddress) {
        let origin: Self? = address.withIPBytes { bytes in
            let bytes = bytes.unmappedIP
            return switch bytes.count {
            case 4: Self(family: 4, bits: UInt64(bytes.loadUnaligned(as: UInt32.self)))
            case 16: Self(family: 6, bits: bytes.loadUnaligned(as: UInt64.self))
            default: nil
            }
        }
        guard let origin else { return nil }
        self = origin
    }
}
