import DunlinClusterCore
package import NIOCore

/// The outcome of a request to another node.
package struct PeerResponse: Hashable, Sendable {
    package enum Outcome: Hashable, Sendable {
        case response(ByteBuffer)
        /// The node did not respond in time.
        case unresponsive
        /// There is no link to the node.
        case unlinked
    }

    package var name: String
    package var outcome: Outcome

    package init(name: String, outcome: Outcome) {
        self.name = name
        self.outcome = outcome
    }
}

/// One request to peers, and the responses so far.
///
/// Owned by the link loop.
final class PendingPeerRequest {
    /// The size limit of a response.
    static let responseBytesMax = 1024 * 1024
    /// How much of a response fits into one frame. An acceptor's frames are limited to 64 KiB.
    static let partBytesMax = 32 * 1024

    private var responses: [PeerResponse] = []
    /// Peers whose responses are incomplete, and the parts received so far.
    private var waiting: [String: ByteBuffer] = [:]
    private let promise: EventLoopPromise<[PeerResponse]>

    init(promise: EventLoopPromise<[PeerResponse]>) {
        self.promise = promise
    }

    /// The peers that have not responded yet.
    var unresponsive: some Collection<String> { self.waiting.keys }

    func onQueried(_ name: String) {
        self.waiting[name] = ByteBuffer()
    }

    func onNotQueried(_ name: String, _ outcome: PeerResponse.Outcome) {
        self.responses.append(PeerResponse(name: name, outcome: outcome))
    }

    func onPart(_ part: ByteBuffer, isLast: Bool, from name: String) throws(LinkError) {
        guard var response = self.waiting[name] else { return }
        guard response.readableBytes + part.readableBytes <= Self.responseBytesMax else {
            throw LinkError(.tooLarge, "response exceeds \(Self.responseBytesMax) bytes")
        }
        response.writeImmutableBuffer(part)
        self.waiting[name] = isLast ? nil : response
        if isLast { self.responses.append(PeerResponse(name: name, outcome: .response(response))) }
    }

    func finish() {
        let unresponsive = self.waiting.keys.map { PeerResponse(name: $0, outcome: .unresponsive) }
        self.waiting = [:]
        self.promise.succeed((self.responses + unresponsive).sorted { $0.name < $1.name })
    }
}

@available(*, unavailable)
extension PendingPeerRequest: Sendable {}
