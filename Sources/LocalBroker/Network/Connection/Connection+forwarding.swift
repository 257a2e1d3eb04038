import Logging
import NIOHTTP1

extension Connection {
    /// Takes the client's address from the request that opens its WebSocket, if the peer is a trusted proxy. The
    /// client of any other proxy counts as public.
    func onWebSocketRequest(_ headers: HTTPHeaders) {
        let fields: [String] = headers[TrustedProxies.header]
        // The console has authorized the request, and adds the header to any that came through a proxy.
        if fields.isEmpty, self.listener.isForConsole { return }
        let proxies: TrustedProxies = self.shard.shared.access.trustedProxies
        guard let client = proxies.client(behind: self.remoteAddress, fields: fields) else {
            if !self.listener.isForConsole, ForwardingHeaders.arePresent(in: headers) { self.remote.onUntrustedProxy() }
            return
        }
        self.remote.onForwarded(client)
        guard !client.isNamed else { return }
        self.shard.beginTick()
        self.log(
            .warning,
            """
            a trusted proxy sent no client address in X-Forwarded-For; treating the client as public \
            (setting: --ws-trusted-proxy)
            """
        )
    }
}
