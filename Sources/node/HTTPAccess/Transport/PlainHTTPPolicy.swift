import NIOCore
import Support

/// The addresses to which requests may be sent without TLS.
package enum PlainHTTPPolicy: Sendable {
    case loopback
    case privateAddresses

    func allows(_ address: SocketAddress) -> Bool {
        switch self {
        case .loopback: address.withIPBytes { AddressScope($0) == .loopback }
        case .privateAddresses: AddressRule.isPrivate(address)
        }
    }

    var refusal: HTTPAccessError {
        HTTPAccessError("plain http may reach only \(self == .loopback ? "loopback" : "private") addresses; use https")
    }
}
