package import DunlinClusterCore

/// How often links failed since the node's start, by the kind of failure.
package struct LinkFailures: Hashable, Sendable {
    /// The names are shown to operators.
    package enum Kind: String, CaseIterable, Sendable {
        /// One end failed to authenticate as a member of the cluster.
        case handshake
        /// Connections that did not come from a member, or that the address rule or the connection limit refused.
        case unauthenticated = "strangers"
        /// The two ends have no protocol version in common.
        case version
        /// One end did not know the other, or knew it with another boot epoch, or was about to stop.
        case refused
        /// The peer's link port could not be reached.
        case unreachable
        /// The peer was unresponsive for too long.
        case unresponsive = "silent"
        /// A peer violated the protocol.
        case `protocol`
    }

    private var counts = [UInt64](repeating: 0, count: Kind.allCases.count)

    package init() {}

    package var counters: [(name: String, count: UInt64)] {
        zip(Kind.allCases, self.counts).map { ($0.rawValue, $1) }
    }

    package mutating func count(_ kind: Kind) {
        for (index, other) in Kind.allCases.enumerated() where other == kind { self.counts[index] += 1 }
    }

    package mutating func count(_ code: LinkError.Code) {
        if let kind = code.failure { self.count(kind) }
    }
}

extension LinkError.Code {
    /// nil if the link ended without a failure.
    fileprivate var failure: LinkFailures.Kind? {
        switch self {
        case .closedByPeer: nil
        case .handshake: .handshake
        case .notALink, .publicAddress, .tooManyHandshakes: .unauthenticated
        case .version: .version
        case .refused: .refused
        case .unresponsive: .unresponsive
        case .malformed, .tooLarge, .unexpectedFrame, .sequence, .compression: .protocol
        }
    }
}
