import NIOCore
import NIOPosix
import Synchronization

/// Resolves the host of a plain `http` URL to the addresses that a policy allows.
///
/// Requests are sent to these addresses and not to the name, so no second lookup can bypass the policy.
final class PlainHostResolver: Sendable {
    private struct State {
        /// The latest lookup. Concurrent requests share it, because each lookup blocks a thread.
        var lookup: EventLoopFuture<[SocketAddress]>?
        var expiry: NIODeadline = .distantFuture
        /// The addresses that have failed, with the most recent failure last.
        var failed: [SocketAddress] = []
    }

    private static let cacheTime: TimeAmount = .seconds(5)
    private static let failedMax: Int = 32

    private let policy: PlainHTTPPolicy
    private let lookUp: @Sendable () -> EventLoopFuture<[SocketAddress]>
    private let state: Mutex<State> = Mutex(State())

    init(policy: PlainHTTPPolicy, lookUp: @escaping @Sendable () -> EventLoopFuture<[SocketAddress]>) {
        self.policy = policy
        self.lookUp = lookUp
    }

    static func systemLookup(_ url: HTTPURL) -> EventLoopFuture<[SocketAddress]> {
        let loop: any EventLoop = MultiThreadedEventLoopGroup.singleton.next()
        let resolver: NIORandomizedDNSResolver = NIORandomizedDNSResolver(loop: loop)
        // The AAAA query starts the lookup for both families.
        return resolver.initiateAAAAQuery(host: url.host, port: url.port).flatMap { ipv6 in
            resolver.initiateAQuery(host: url.host, port: url.port).map { $0 + ipv6 }
        }
    }

    /// The allowed addresses in the order in which to try them.
    func addresses() async throws -> [SocketAddress] {
        let resolved: [SocketAddress] = try await self.resolve()
        let allowed: [SocketAddress] = resolved.filter { self.policy.allows($0) }
        guard !allowed.isEmpty else { throw self.policy.refusal }
        let failed: [SocketAddress] = self.state.withLock { $0.failed }
        return allowed.filter { !failed.contains($0) } + failed.filter { allowed.contains($0) }
    }

    /// Makes later requests try the other addresses first.
    func onFailure(of address: SocketAddress) {
        self.state.withLock { state in
            state.failed.removeAll { $0 == address }
            state.failed.append(address)
            if state.failed.count > Self.failedMax { state.failed.removeFirst() }
        }
    }

    /// Waits through a stream, because waiting for a future cannot be cancelled.
    private func resolve() async throws -> [SocketAddress] {
        let (results, continuation) = AsyncStream<Result<[SocketAddress], any Error>>.makeStream()
        self.currentLookup().whenComplete { continuation.yield($0) }
        for await result in results { return try result.get() }
        throw CancellationError()
    }

    private func currentLookup() -> EventLoopFuture<[SocketAddress]> {
        let (lookup, isNew) = self.state.withLock { state -> (EventLoopFuture<[SocketAddress]>, Bool) in
            if let lookup = state.lookup, NIODeadline.now() < state.expiry { return (lookup, false) }
            let lookup: EventLoopFuture<[SocketAddress]> = self.lookUp()
            state.lookup = lookup
            state.expiry = .distantFuture
            return (lookup, true)
        }
        guard isNew else { return lookup }
        return lookup.always { result in
            self.state.withLock { state in
                switch result {
                case .success: state.expiry = .now() + Self.cacheTime
                case .failure: state.lookup = nil
                }
            }
        }
    }
}
