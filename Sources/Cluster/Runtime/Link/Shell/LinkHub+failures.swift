import DunlinClusterCore
import Logging
import NIOCore
import Support

/// Logging of failed connections.
extension LinkHub {
    /// Either end has closed a connection because of an error.
    ///
    /// Unauthenticated peers can cause any number of failures, so those are logged once a minute for each address. This
    /// node's own attempts are counted separately, because the two ends of a link may describe the problem differently.
    ///
    /// - Parameter peer: nil if the initiator is unknown.
    func onFailure(_ error: LinkError, peer: String?, address: SocketAddress?) {
        self.failureCounts.count(error.code)
        let host = address?.ipAddress ?? "?"
        var metadata: Logger.Metadata = [
            "peer": "\(peer?.nodeDisplayName ?? "?")", "address": "\(host)", "reason": "\(error)",
        ]
        let mayBeTransient: Bool = error.code == .refused || error.detail == LinkHandshakeFailure.abandoned
        if peer == nil, mayBeTransient, !self.refusals.record("\(host) \(error.detail)", now: self.loop.now) {
            return self.logger.debug("link refused or closed", metadata: metadata)
        }
        if peer == nil || error.code == .handshake {
            let caller = peer.map { "\(host) \($0)" } ?? host
            guard let failures = self.failures.onFailure(of: caller, now: self.loop.now) else { return }
            metadata["failures"] = "\(failures)"
        }
        let isExpected = error.code == .closedByPeer || (error.code == .refused && peer != nil)
        self.logger.log(level: isExpected ? .debug : .warning, "link refused or closed", metadata: metadata)
    }
}
