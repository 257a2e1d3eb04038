import NIOCore
public import Protocol
import Synchronization

extension Broker {
    /// Subscribes on behalf of a connected or offline client of this node, bypassing authorization and hooks.
    ///
    /// When this method returns, the subscriptions apply on all nodes. If the ACL covers only part of a filter, the
    /// client receives only that part.
    ///
    /// - Returns: A SUBACK reason code for each filter. The code is `clientIdentifierNotValid` if the session is not on
    ///   this node, and `serverBusy` if it has been migrating for several seconds or the task is cancelled.
    public func subscribe(_ id: String, to subscriptions: [Subscription]) async -> [ReasonCode] {
        let requests = subscriptions.map { SubscriptionRequest($0) }
        return await self.changeSession(of: id, count: requests.count) { shard, session, done in
            let change = shard.subscribe(session, to: requests)
            let visibility: RouteVisibility? = session.connection?.retained.beginPending(change, of: session)
            shard.apply(change.operations, of: session, for: nil, waitsForPeers: true, visibility: visibility) {
                session.connection?.retained.endPending(change, of: session)
                // If the session has moved to another shard meanwhile, retained messages are not sent.
                if session.phase == .present {
                    shard.expectRetained(change, of: session)
                    session.connection?.pump()
                }
                done(change.reasons)
            }
        }
    }

    /// Unsubscribes on behalf of a client of this node, bypassing hooks. If a hook rewrote a filter, pass the rewritten
    /// one.
    ///
    /// - Returns: An UNSUBACK reason code for each filter, with the same errors as `subscribe(_:to:)`.
    public func unsubscribe(_ id: String, from filters: [String]) async -> [ReasonCode] {
        let requests = filters.map { UnsubscriptionRequest(filter: Array($0.utf8)) }
        return await self.changeSession(of: id, count: requests.count) { shard, session, done in
            let change = shard.unsubscribe(session, from: requests)
            shard.apply(change.operations, of: session, for: nil) {
                shard.forgetRetained(change, of: session)
                done(change.reasons)
            }
        }
    }

    /// The number of attempts to find a session that is moving, and the pause between them.
    private static let attemptsMax = 500
    private static let attemptPause = Duration.milliseconds(10)

    private typealias SessionChange = @Sendable (Shard, Session, _ done: @escaping ([ReasonCode]) -> Void) -> Void

    /// Runs `body` on the event loop that owns a client's session, and waits until it calls `done`.
    private func changeSession(of id: String, count: Int, _ body: @escaping SessionChange) async -> [ReasonCode] {
        guard count > 0 else { return [] }
        let clientID = ClientID(text: id)
        for _ in 0..<Self.attemptsMax {
            guard let location = self.shared.directory.location(of: clientID) else {
                return Array(repeating: .clientIdentifierNotValid, count: count)
            }
            switch await self.attempt(clientID, location, body) {
            case .done(let reasons): return reasons
            case .stopped: return Array(repeating: .serverShuttingDown, count: count)
            case .inTransit: break
            }
            // Moves are rare and have no notification, so poll for up to five seconds. The sleep fails only if the task
            // is cancelled.
            guard (try? await Task.sleep(for: Self.attemptPause)) != nil else { break }
        }
        return Array(repeating: .serverBusy, count: count)
    }

    private func attempt(
        _ clientID: ClientID,
        _ location: SessionShardMap.Location,
        _ body: @escaping SessionChange
    ) async -> SessionAttempt {
        let shard = self.shards[location.shard]
        return await withCheckedContinuation { continuation in
            let response = SessionResponse(continuation)
            let isPosted = self.shared.access.checks.post(on: shard.eventLoop) {
                let shard = shard.value
                shard.beginTick()
                guard let session = shard.sessions[clientID], session.location == location, session.lifecycle.isSettled
                else { return response.complete(.inTransit) }
                // This task fails if the event loop shuts down before there is a result.
                let end = shard.eventLoop.scheduleTask(in: .hours(24 * 365)) {}
                end.futureResult.whenFailure { _ in response.complete(.stopped) }
                body(shard, session) { reasons in
                    response.complete(.done(reasons))
                    end.cancel()
                }
            }
            if !isPosted { response.complete(.stopped) }
        }
    }
}

private enum SessionAttempt: Sendable {
    case done([ReasonCode])
    /// The session is moving to or from another shard or node.
    case inTransit
    case stopped
}

/// Resumes the waiting task with the first result, and ignores later ones.
private final class SessionResponse: Sendable {
    private let waiter: Mutex<CheckedContinuation<SessionAttempt, Never>?>

    init(_ waiter: CheckedContinuation<SessionAttempt, Never>) {
        self.waiter = Mutex(waiter)
    }

    func complete(_ response: SessionAttempt) {
        self.waiter.withLock { $0.take() }?.resume(returning: response)
    }
}
