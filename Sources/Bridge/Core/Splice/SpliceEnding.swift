package import Protocol
import Support

/// Why both connections of a splice must be closed.
package enum SpliceEnding: Equatable, Sendable, CustomStringConvertible {
    case stopped
    case remoteClosed
    case remoteDisconnected(Disconnect)
    case localDisconnected(ReasonCode)
    /// The remote broker reported an exceeded limit. The next connection sends more slowly.
    case throttled(ReasonCode)
    case localQuotaExceeded
    case acknowledgementTimeout
    case keepAliveTimeout
    case compressionTimeout
    case remoteProtocolError(String)
    case localProtocolError(String)

    package var description: String {
        switch self {
        case .stopped:
            return "the bridge was stopped"
        case .remoteClosed:
            return "the connection to the remote broker was closed"
        case .remoteDisconnected(let packet):
            let detail: String = packet.properties.reasonString.map { ": \($0.logged)" } ?? ""
            return "the remote broker disconnected: \(packet.reason.spliceDescription)\(detail)"
        case .localDisconnected(let reason):
            return "this node disconnected the bridge's session (\(reason))"
        case .throttled(let reason):
            return "the remote broker reported \(reason.spliceDescription); check max-inflight and message-rate"
        case .localQuotaExceeded:
            return "this node has no room for an incoming message, which remains at the remote broker"
        case .acknowledgementTimeout:
            return "the remote broker did not acknowledge a message within ack-timeout"
        case .keepAliveTimeout:
            return "the remote broker did not respond within keep-alive"
        case .compressionTimeout:
            return "the remote broker accepted compression, but did not respond to a compressed packet"
        case .remoteProtocolError(let problem):
            return "the remote broker sent an invalid packet: \(problem)"
        case .localProtocolError(let problem):
            return "this node sent the bridge an invalid packet: \(problem)"
        }
    }
}
