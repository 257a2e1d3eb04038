package import NIOCore

extension ClusterService {
    /// How long a node may take to respond.
    private static let responseTimeout = TimeAmount.seconds(1)

    /// Sends a request to other nodes over the links.
    ///
    /// - Parameter name: the node to ask; nil for all members.
    /// - Parameter timeout: how long to wait for responses; nil for one second.
    /// - Returns: one response for each node that was asked, sorted by name.
    package func query(
        _ request: ByteBuffer,
        of name: String? = nil,
        within timeout: TimeAmount? = nil
    ) async -> [PeerResponse] {
        // The call fails only if the link loop has shut down, and then there are no links.
        let responses = try? await self.loop.flatSubmit {
            self.state.value.requests.query(request, of: name.map { [$0] }, within: timeout ?? Self.responseTimeout)
        }.get()
        return responses ?? []
    }

    /// Asks one node, and waits for the full timeout even if it missed the last request.
    package func queryWithFullTimeout(
        _ request: ByteBuffer,
        of name: String,
        within timeout: TimeAmount
    ) async -> PeerResponse.Outcome {
        // The call fails only if the link loop has shut down, and then there are no links.
        let responses: [PeerResponse]? = try? await self.loop.flatSubmit {
            self.state.value.requests.query(request, of: [name], within: timeout, usesFullTimeout: true)
        }.get()
        return responses?.first?.outcome ?? .unlinked
    }

    /// From now on, calls `observer` on the link loop with the name of each peer to which a link opens.
    package func observeNewLinks(_ observer: @escaping @Sendable (String) -> Void) {
        self.loop.execute { self.state.value.requests.linkObservers.append(observer) }
    }

    /// Responds to other nodes' requests from now on.
    ///
    /// - Parameter responder: its responses must not exceed 1 MiB.
    package func handleRequests(_ responder: @escaping @Sendable (ByteBuffer) async -> ByteBuffer) {
        self.loop.execute { self.state.value.requests.responder = responder }
    }
}
