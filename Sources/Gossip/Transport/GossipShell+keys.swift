internal import Logging
internal import NIOCore
internal import NIOPosix

/// Applies key operations to this node's keys and, through queries, to those of the other members.
extension GossipShell {
    /// The most operations that may be queued, since each may write a file.
    private static let operationsMax = 16

    func execute(_ directive: SerfDirective) {
        switch directive {
        case .keys(let operation, let source):
            self.perform(operation, for: source.query.sourceNode).assumeIsolated().whenSuccess { outcome in
                self.drive { $0.onKeys(operation, outcome, for: source, now: $1) }
            }
        case .queryFinished(let responses, let unresponsive):
            guard let query = self.keyQuery else { return }
            self.keyQuery = nil
            let all = responses.merging(query.own) { response, _ in response }
            query.promise.succeed(KeyReport(responses: all, unresponsive: unresponsive))
        }
    }

    /// Applies an operation to this node's keys, after those queued before it.
    ///
    /// - Returns: The keys in use afterwards, or the refusal; the future itself never fails.
    private func perform(
        _ operation: KeyOperation,
        for requester: String
    ) -> EventLoopFuture<Result<KeyRing, KeyRefusal>> {
        guard let ring = self.sealing.ring else {
            let text = operation == .list ? "Keyring is empty" : "No keyring to modify"
            // Use the same error messages as Serf agents, because operators recognise them.
            return self.loop.makeSucceededFuture(.failure(KeyRefusal("\(text) (encryption not enabled)")))
        }
        guard operation != .list else { return self.loop.makeSucceededFuture(.success(ring)) }
        guard self.keyOperations < Self.operationsMax else {
            return self.loop.makeSucceededFuture(.failure(KeyRefusal("too many key changes in progress")))
        }
        self.keyOperations += 1
        let before = self.lastKeyOperation ?? self.loop.makeSucceededVoidFuture()
        let promise = self.loop.makePromise(of: Result<KeyRing, KeyRefusal>.self)
        self.lastKeyOperation = promise.futureResult.map { _ in }
        before.assumeIsolated().whenComplete { _ in
            // The keys are read only now, since earlier operations may have changed them.
            self.changed(by: operation, self.sealing.ring ?? ring).assumeIsolated().whenComplete { result in
                promise.succeed(self.finish(operation, for: requester, result))
            }
        }
        return promise.futureResult
    }

    private func changed(by operation: KeyOperation, _ ring: KeyRing) -> EventLoopFuture<KeyRing> {
        guard let changeKeys = self.configuration.changeKeys else {
            return self.loop.makeCompletedFuture {
                var ring = ring
                try ring.apply(operation)
                return ring
            }
        }
        return NIOThreadPool.singleton.runIfActive(eventLoop: self.loop) { try changeKeys(operation) }
    }

    private func finish(
        _ operation: KeyOperation,
        for requester: String,
        _ result: Result<KeyRing, any Error>
    ) -> Result<KeyRing, KeyRefusal> {
        self.keyOperations -= 1
        var metadata = operation.metadata(requester)
        switch result {
        case .success(let ring):
            self.logger.notice("gossip: key change applied", metadata: metadata)
            self.setKeyRing(ring)
            return .success(ring)
        case .failure(let error):
            metadata["reason"] = "\(error)"
            self.logger.warning("gossip: key change refused", metadata: metadata)
            return .failure(KeyRefusal("\(error)"))
        }
    }

    /// Applies an operation here, and if that succeeds asks all members to do the same.
    func performEverywhere(_ operation: KeyOperation) -> EventLoopFuture<KeyReport> {
        guard !self.isClosed else { return self.loop.makeFailedFuture(GossipError.closed) }
        guard let name = self.core?.name else { return self.loop.makeFailedFuture(GossipError.closed) }
        guard self.keyQuery == nil else {
            return self.loop.makeFailedFuture(KeyRefusal("another key operation is in progress; try again"))
        }
        let promise = self.loop.makePromise(of: KeyReport.self)
        self.keyQuery = PendingKeyQuery(promise: promise)
        self.perform(operation, for: name).assumeIsolated().whenSuccess { outcome in
            switch outcome {
            // The node was closed meanwhile, so `failKeyQuery` has already failed the promise.
            case _ where self.keyQuery == nil: break
            case .failure(let refusal):
                self.keyQuery = nil
                promise.fail(refusal)
            case .success(let ring):
                self.keyQuery?.own = [name: KeyResponse(ring, to: operation)]
                self.drive { $0.startQuery(operation, now: $1) }
            }
        }
        return promise.futureResult
    }

    func failKeyQuery() {
        self.keyQuery?.promise.fail(GossipError.closed)
        self.keyQuery = nil
    }
}

/// A query sent by this node, and the promise for its outcome.
struct PendingKeyQuery {
    let promise: EventLoopPromise<KeyReport>
    /// This node's own response, by its name.
    var own: [String: KeyResponse] = [:]
}

/// The outcome of an operation on the keys of all members.
package struct KeyReport: Sendable, Equatable {
    /// The responses, by member name.
    package var responses: [String: KeyResponse]
    /// Members that did not respond in time.
    package var unresponsive: [String]
}

extension KeyOperation {
    /// Describes the operation for the log. Keys appear only as fingerprints.
    fileprivate func metadata(_ requester: String) -> Logger.Metadata {
        var metadata: Logger.Metadata = ["asked by": "\(requester)"]
        switch self {
        case .list: break
        case .add(let key): metadata["add"] = "\(key.fingerprint)"
        case .use(let key): metadata["use"] = "\(key.fingerprint)"
        case .remove(let key): metadata["remove"] = "\(key.fingerprint)"
        }
        return metadata
    }
}
