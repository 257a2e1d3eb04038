import DunlinClusterCore
import NIOCore

/// Handles the request and response frames that links carry outside the message sequence.
///
/// Called on the link loop. An error closes the link.
protocol LinkRequestHandler: AnyObject {
    /// A peer has sent a request. The response is sent on the same link.
    func onRequest(_ request: ByteBuffer, _ number: UInt64, on link: IncomingLink)

    func onResponse(_ part: ByteBuffer, isLast: Bool, to number: UInt64, from name: String) throws(LinkError)

    /// This node's response to a consistency check.
    func report(for request: UInt64) -> CheckReport

    func onReport(_ part: CheckReport, from link: OutgoingLink) throws(LinkError)

    /// Requests can be sent to the peer from now on.
    func onLinkUp(_ name: String)

    /// The links are closing, so no further responses will arrive.
    func onStopping()
}
