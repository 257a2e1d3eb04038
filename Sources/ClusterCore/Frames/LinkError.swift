/// Why a bridge link was refused or given up.
///
/// One type for everything a peer can do wrong, so that every link that ends is logged and counted alike.
package struct LinkError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The kinds of failure. They decide what the shell does; `detail` is for the log.
    package enum Code: String, Hashable, Sendable {
        /// Bytes that no peer of any version may send.
        case malformed
        /// A length above the limit, refused before anything was allocated for it.
        case tooLarge
        /// A frame that is legal, but not at this point of the conversation.
        case unexpectedFrame
        /// The first bytes are not a hello: no node is calling.
        case notALink
        /// The peer answered the hello with a refusal.
        case refused
        /// The two ends have no version of the protocol in common.
        case version
        /// One end did not prove to the other that it belongs to the cluster.
        case handshake
        /// Sequence numbers that the other end cannot have.
        case sequence
        /// The compressed stream cannot be decoded, or goes beyond its limits.
        case compression
        /// Nothing was heard from the peer for too long.
        case silence
        /// This node has no cluster key, and was called from a public address.
        case strangerAddress
        /// Too many open connections whose openers have not said who they are.
        case tooManyStrangers
        /// The peer said goodbye.
        case goodbye
    }

    package let code: Code
    package let detail: String

    package init(_ code: Code, _ detail: String) {
        self.code = code
        self.detail = detail
    }

    package var description: String { "\(self.code.explanation): \(self.detail)" }
}

extension LinkHelloAnswer.Verdict {
    /// The failure that a refusal stands for.
    package var failure: LinkError.Code { self == .noCommonVersion ? .version : .refused }
}
