import DunlinClusterCore
import Logging
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#else
import Darwin
#endif

/// The steps before the hello: the connection, and the TLS handshake if this node has credentials.
extension OutgoingLink {
    func connect() {
        // While a relay carries the link, a direct connection is still wanted.
        guard self.phase == .waiting || self.via != nil, self.dialing == nil else { return }
        guard self.hub.mayConnect(to: self.address) else {
            self.phase = .stopped
            self.failure =
                """
                the peer's address \(self.address.plainDescription) is public; links to it require a cluster key or \
                certificates
                """
            self.hub.logger.error(
                "peer has a public address; not connecting; set --cluster-key-file, --cluster-secret or link certificates",
                metadata: ["peer": "\(self.name)", "address": "\(self.address.plainDescription)"]
            )
            return
        }
        if self.phase == .waiting { self.phase = .connecting }
        let handler = OutgoingLinkHandler(link: self, via: nil)
        self.dialing = handler
        let local: EventLoopFuture<any Channel>? = self.hub.configuration.localLinks?.connect(
            to: self.name,
            on: self.hub.loop,
            handler: handler
        )
        self.credentials = local == nil ? self.hub.credentials : .none
        let opening = self.opening
        let connection: EventLoopFuture<any Channel>.Isolated =
            local?.assumeIsolated()
            ?? self.hub.open(to: self.address) { try LinkCredentials.protection(opening) + [handler] }
        connection.whenFailure { [weak self] error in
            guard let self, self.dialing === handler else { return }
            self.hub.failureCounts.count(.unreachable)
            let ending: LinkConnector.Ending = Self.isRefusal(error) ? .connectionRefused : .other
            self.onDirectFailure(ending, Self.reason(error))
        }
        self.callRelay(ifStill: handler)
    }

    static func reason(_ error: any Error) -> String {
        if let error = error as? IOError { return String(cString: strerror(error.errnoCode)).lowercased() }
        if case ChannelError.connectTimeout = error { return "connection timed out" }
        return plainDescription(of: error)
    }

    static func isRefusal(_ error: any Error) -> Bool {
        (error as? IOError)?.errnoCode == ECONNREFUSED
    }

    /// The credentials with which the current connection is opened; nil if it does not use TLS.
    var opening: LinkCredentials.Opening? { self.credentials.opening(self.keyChoice) }

    /// TLS or the socket has failed. After a failed handshake, another key is tried if there is one, and otherwise the
    /// cause is logged.
    func onError(_ handler: OutgoingLinkHandler, _ error: any Error) {
        guard self.isPresent(handler), self.phase == .awaitingResponse else { return }
        let openings = self.credentials.openings
        if LinkHandshakeFailure.isUnknownKey(error), self.keyChoice.onUnknown(of: openings.count) {
            let isRelayed = self.via != nil
            self.forgetConnection()
            self.phase = self.dialing == nil ? .waiting : .connecting
            return isRelayed ? self.callRelay() : self.connect()
        }
        self.keyChoice.reset()
        let tried = openings.map(\.name)
        guard let explanation = LinkHandshakeFailure.describe(ofInitiator: error, self.credentials.kind, tried: tried)
        else {
            return
        }
        self.onHandshakeFailed(explanation)
        self.onDown(.other, explanation, wasConnected: false)
    }

    /// The acceptor closed the connection instead of responding.
    func onNoResponse() {
        self.onHandshakeFailed(LinkHandshakeFailure.noResponse)
    }

    private func onHandshakeFailed(_ reason: String) {
        self.failedHandshakes += 1
        self.hub.rejection.update(from: self.hub)
        self.hub.onFailure(LinkError(.handshake, reason), peer: self.name, address: self.address)
    }
}
