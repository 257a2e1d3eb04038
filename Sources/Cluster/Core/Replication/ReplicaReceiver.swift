package import DunlinStorage
import NIOCore

/// The replica node's side of one primary's replica: decides which batches to apply, and how to respond.
///
/// A receiver outlives connections. The shell owns the replica itself, applies the batches in order, and reports each
/// result.
package struct ReplicaReceiver: Sendable {
    package enum Instruction: Equatable, Sendable {
        case nothing
        case response(ReplicationResponse)
        case apply(Batch)
        /// Compare these keys with the replica once all earlier batches are applied, and report any difference.
        case compare(ReplicaComparison)
        /// Delete everything that is stored for the primary, and then send the response.
        case delete(ReplicationResponse?)
    }

    /// Changes that must be applied atomically, together with their position.
    package struct Batch: Equatable, Sendable {
        package var position: ReplicaPosition
        package var changes: [StorageChange]
        /// Starts an empty replica. An older complete one should be kept until the new one is complete too.
        package var isFirst: Bool
        /// Completes the replica.
        package var isLast: Bool
    }

    /// The size limit for a batch that arrives in several frames.
    package static let batchBytesMax = 256 << 20

    /// The primary's boot epoch.
    package private(set) var epoch: UInt64
    /// The position up to which the replica is applied; nil if there is no replica.
    package private(set) var applied: ReplicaPosition?
    /// The replica has everything that the primary had at `applied`.
    package private(set) var isComplete: Bool
    /// The position up to which batches were passed to the shell; nil if no replica is being updated.
    private var received: ReplicaPosition?
    /// The parts of a batch that have arrived so far.
    private var begun: ReplicationMessage?

    /// - Parameters:
    ///   - applied: the position of a replica that an earlier process has stored; nil if there is none.
    ///   - isComplete: whether that replica is complete.
    package init(epoch: UInt64, applied: ReplicaPosition? = nil, isComplete: Bool = false) {
        self.epoch = epoch
        self.applied = applied
        self.received = applied
        self.isComplete = applied != nil && isComplete
    }

    /// The primary has opened a connection.
    ///
    /// - Parameter shortage: why this node cannot accept a replica now; nil if it can.
    /// - Returns: the first response to send.
    package mutating func onConnected(epoch: UInt64, shortage: ReplicaRefusal? = nil) -> ReplicationResponse {
        self.begun = nil
        if epoch != self.epoch {
            self.forget()
            self.epoch = epoch
        }
        if let shortage { return .none(shortage) }
        return self.applied.map { .replicated($0) } ?? .none(.noReplica)
    }

    /// A `replication` frame has arrived.
    ///
    /// - Parameter shortage: set if disk or memory runs short.
    /// - Throws: `LinkError` if the connection must be closed. The replica is then no longer updated.
    package mutating func onMessage(
        _ message: ReplicationMessage,
        shortage: ReplicaRefusal? = nil
    ) throws(LinkError) -> Instruction {
        guard message.generation > 0 else {
            self.forget()
            return .delete(nil)
        }
        let isFirst = message.page?.number == 1 && message.generation > self.received?.generation ?? 0
        if !isFirst {
            // After a refusal, frames are ignored until the primary starts a new generation.
            guard let received = self.received, received.generation == message.generation else { return .nothing }
            if self.has(message, received) { return .response(.replicated(self.position(in: message.generation))) }
            guard Self.isNext(message, received) else { return self.refuse(.missingBatch) }
        }
        // A comparison needs no space.
        if let shortage, message.comparison == nil { return self.refuse(shortage) }
        do throws(LinkError) {
            guard let complete = try self.join(message) else {
                let isTooLong = self.begun.map { $0.changes.readableBytes > Self.batchBytesMax } ?? false
                // Respond to each part, so that a long batch on a slow link does not make this node appear
                // unresponsive.
                return isTooLong
                    ? self.refuse(.memoryShort) : .response(.replicated(self.position(in: message.generation)))
            }
            let changes = try ReplicatedChanges.decode(complete.changes)
            if let comparison = complete.comparison, let received = self.received {
                return .compare(try ReplicaComparison(comparison, changes, at: received))
            }
            return .apply(self.take(complete, changes, isFirst: isFirst))
        } catch {
            self.forget()
            throw error
        }
    }

    /// The shell has applied a batch.
    ///
    /// - Returns: the response to send if the primary is connected.
    package mutating func onApplied(_ batch: Batch) -> ReplicationResponse? {
        guard let received = self.received, received.generation == batch.position.generation else { return nil }
        if batch.isFirst { self.isComplete = false }
        if batch.isLast { self.isComplete = true }
        self.applied = batch.position
        return .replicated(batch.position)
    }

    /// The shell could not apply a batch, and will not apply the following ones.
    ///
    /// - Returns: the response to send if the primary is connected.
    package mutating func onFailed(_ refusal: ReplicaRefusal) -> ReplicationResponse {
        self.forget()
        return .none(refusal)
    }

    /// The replica differs from the primary's storage, or could not be read.
    ///
    /// - Returns: the response to send if the primary is connected.
    package mutating func onCompared(_ comparison: ReplicaComparison, _ refusal: ReplicaRefusal) -> ReplicationResponse?
    {
        // The primary may have started a new generation since.
        guard self.received?.generation == comparison.position.generation else { return nil }
        return self.onFailed(refusal)
    }

    // MARK: Details

    /// The position that may be confirmed to the primary for a generation.
    private func position(in generation: UInt64) -> ReplicaPosition {
        guard let applied = self.applied, applied.generation == generation else {
            return ReplicaPosition(generation: generation, batch: 0, page: 0)
        }
        return applied
    }

    /// Whether the frame is a retransmission or a keep-alive.
    private func has(_ message: ReplicationMessage, _ received: ReplicaPosition) -> Bool {
        guard message.comparison == nil else { return false }
        return message.page.map { $0.number <= received.page } ?? (message.batch <= received.batch)
    }

    private static func isNext(_ message: ReplicationMessage, _ received: ReplicaPosition) -> Bool {
        if message.comparison != nil { return message.batch == received.batch }
        if let page = message.page { return page.number - 1 == received.page && message.batch == received.batch }
        return message.batch - 1 == received.batch
    }

    /// - Returns: the whole batch; nil if more parts will follow.
    private mutating func join(_ message: ReplicationMessage) throws(LinkError) -> ReplicationMessage? {
        guard var complete = self.begun.take() else {
            if message.hasMore { self.begun = message }
            return message.hasMore ? nil : message
        }
        guard complete.batch == message.batch, complete.page == message.page, complete.comparison == message.comparison,
            complete.generation == message.generation
        else {
            throw LinkError(.malformed, "truncated replication batch")
        }
        complete.changes.writeImmutableBuffer(message.changes)
        complete.hasMore = message.hasMore
        if message.hasMore { self.begun = complete }
        return message.hasMore ? nil : complete
    }

    private mutating func take(_ message: ReplicationMessage, _ changes: [StorageChange], isFirst: Bool) -> Batch {
        let page = message.page?.number ?? self.received?.page ?? 0
        let position = ReplicaPosition(generation: message.generation, batch: message.batch, page: page)
        self.received = position
        return Batch(position: position, changes: changes, isFirst: isFirst, isLast: message.page?.isLast ?? false)
    }

    /// Stops updating the replica. If the primary can rebuild the replica on this node, the old one is kept until the
    /// new one is complete.
    private mutating func refuse(_ refusal: ReplicaRefusal) -> Instruction {
        self.forget()
        return refusal.canBeFilled ? .response(.none(refusal)) : .delete(.none(refusal))
    }

    private mutating func forget() {
        self.applied = nil
        self.received = nil
        self.begun = nil
        self.isComplete = false
    }
}
