/// Why a cluster link was refused or closed.
///
/// A single type covers all errors of a peer, so that all link failures are logged and counted in the same way.
package struct LinkError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The kinds of failure. They decide what the shell does; `detail` is for the log.
    package enum Code: String, Hashable, Sendable {
        /// Bytes that no peer of any version may send.
        case malformed
        /// A length above the limit, refused before anything was allocated for it.
        case tooLarge
        /// A valid frame that is not allowed at this point of the protocol.
        case unexpectedFrame
        /// The first bytes are not a hello, so the initiator is not a Dunlin node.
        case notALink
        /// The peer responded to the hello with a refusal.
        case refused
        /// The two ends have no version of the protocol in common.
        case version
        /// One end failed to authenticate as a member of the cluster.
        case handshake
        /// The two ends disagree about sequence numbers.
        case sequence
        /// The compressed stream cannot be decoded, or exceeds its limits.
        case compression
        /// The peer has been unresponsive for too long.
        case unresponsive = "silence"
        /// This node has no link credentials, and the connection came from a public address.
        case publicAddress = "strangerAddress"
        /// Too many unauthenticated connections are open.
        case tooManyHandshakes = "tooManyStrangers"
        /// The peer has closed the link gracefully.
        case closedByPeer = "goodbye"
    }

    package let code: Code
    package let detail: String

    package init(_ code: Code, _ detail: String) {
        self.code = code
        self.detail = detail
    }

    package var description: String { "\(self.code.explanation): \(self.detail)" }
}

extension LinkHelloResponse.Decision {
    /// The error code for this refusal.
    package var failure: LinkError.Code { self == .noCommonVersion ? .version : .refused }
}
