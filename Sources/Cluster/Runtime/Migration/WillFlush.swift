import DunlinClusterCore
import NIOCore

/// Delays the response to a claim until the other peers have received the client's will, as `WillFlushCore` decides.
///
/// Owned by the link loop.
final class WillFlush {
    /// How long to wait for the peers to confirm the will. It is half of the time that a claim waits for its response.
    static let timeout: TimeAmount = .milliseconds(500)

    private unowned let hub: LinkHub
    private var core: WillFlushCore = WillFlushCore()
    private var waiting: [UInt64: () -> Void] = [:]

    init(hub: LinkHub) {
        self.hub = hub
    }

    /// - Parameter claimant: the node that has claimed the session. It is not asked, because the response to its claim
    ///   follows the will on the same link.
    func flush(except claimant: String, _ body: @escaping () -> Void) {
        let peers: [String] = self.hub.peers.keys.sorted().filter { $0 != claimant }
        let request: (number: UInt64, mustWait: Bool) = self.core.begin(peers: Set(peers))
        let number: UInt64 = request.number
        if request.mustWait {
            self.waiting[number] = body
            self.hub.loop.assumeIsolated().scheduleTask(in: Self.timeout) { [weak self] in
                guard let self else { return }
                self.core.onTimeout(number)
                self.finish(number)
            }
        }
        let message: ByteBuffer = MigrationMessage.flush(number).encode()
        // Concurrent requests share a write.
        let flushes: Bool = self.waiting.count < 4
        for peer in peers { self.hub.send(control: message, to: peer, flushes: flushes) }
        if !request.mustWait { body() }
    }

    func onFlushed(_ number: UInt64, at peer: String) {
        if self.core.onFlushed(number, at: peer) { self.finish(number) }
    }

    func onPeerAbsent(_ peer: String) {
        for number in self.core.onPeerAbsent(peer) { self.finish(number) }
    }

    private func finish(_ number: UInt64) {
        guard let body = self.waiting.removeValue(forKey: number) else { return }
        body()
    }
}

@available(*, unavailable)
extension WillFlush: Sendable {}
