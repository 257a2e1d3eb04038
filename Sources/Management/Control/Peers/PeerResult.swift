package import Cluster
import NIOCore

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The result of a control request to one node.
package struct PeerResult<Request: ControlRequest>: Sendable {
    package enum Outcome: Sendable {
        case response(Request.Response)
        /// The node responded without a body, normally with an error message.
        case refused(String?)
        /// The node's response could not be decoded.
        case unreadable
        case unresponsive
        case unlinked
    }

    package let node: String
    package let outcome: Outcome

    package init(_ peer: PeerResponse) {
        self.node = peer.name
        switch peer.outcome {
        case .response(let line): self.outcome = Self.decode(line)
        case .unresponsive: self.outcome = .unresponsive
        case .unlinked: self.outcome = .unlinked
        }
    }

    private static func decode(_ line: ByteBuffer) -> Outcome {
        typealias Message = ControlMessage.Response<Request.Response>
        // The decoding error is dropped, because it could quote a secret.
        guard let message = try? JSONDecoder().decode(Message.self, from: Data(line.readableBytesView)) else {
            return .unreadable
        }
        guard let body = message.body else { return .refused(message.error) }
        return .response(body)
    }

    package var body: Request.Response? {
        guard case .response(let body) = self.outcome else { return nil }
        return body
    }

    /// The error message that the node returned, if any.
    package var error: String? {
        guard case .refused(let error) = self.outcome else { return nil }
        return error
    }

    /// Why there is no body; nil if there is one.
    package var failure: UnavailableNode.Reason? {
        switch self.outcome {
        case .response: nil
        case .refused(let error): Request.isUnsupported(error: error) ? .old : .failed
        case .unreadable: .failed
        case .unresponsive: .unresponsive
        case .unlinked: .unlinked
        }
    }

    /// Separates the responses from the nodes that gave none. Both keep their order.
    package static func split(
        _ results: [Self]
    ) -> (responses: [(node: String, body: Request.Response)], missing: [UnavailableNode]) {
        var responses: [(node: String, body: Request.Response)] = []
        var missing: [UnavailableNode] = []
        for result in results {
            if let body = result.body { responses.append((result.node, body)) }
            if let reason = result.failure { missing.append(UnavailableNode(name: result.node, reason: reason)) }
        }
        return (responses, missing)
    }
}
