package import Cluster
package import NIOCore

/// Control requests to other nodes. They travel over the cluster links, in the format of the control socket.
extension ClusterService {
    /// Sends a request to peers. The wait for a peer that missed the last request is shortened.
    ///
    /// - Parameter name: the node to ask; nil for all members.
    /// - Parameter timeout: how long to wait for responses; nil for one second.
    /// - Returns: one result for each node that was asked, sorted by name.
    package func send<Request: ControlRequest>(
        _ request: Request,
        to name: String? = nil,
        within timeout: TimeAmount? = nil
    ) async -> [PeerResult<Request>] {
        await self.query(ByteBuffer(bytes: request.encodedLine()), of: name, within: timeout).map { PeerResult($0) }
    }

    /// Sends a request to one peer, and waits for the full timeout even if it missed the last request.
    func sendWithFullTimeout<Request: ControlRequest>(
        _ request: Request,
        to name: String,
        within timeout: TimeAmount
    ) async -> PeerResult<Request> {
        let line = ByteBuffer(bytes: request.encodedLine())
        let outcome = await self.queryWithFullTimeout(line, of: name, within: timeout)
        return PeerResult(PeerResponse(name: name, outcome: outcome))
    }
}
