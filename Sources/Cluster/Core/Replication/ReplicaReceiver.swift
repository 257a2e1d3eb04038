package import DunlinStorage
import NIOCore

/// The replica node's side of one primary's replica: decides which batches to apply, and how to respond.
///
/// It outlives connections. The shell owns the replica itself. It applies the batches in order, and reports each
/// result.
package struct ReplicaReceiver: Sendable {
    package enum Instruction: Equatable, Sendable {
        case nothing
        case answer(CopyAnswer)
        case apply(Batch)
        /// Compare this with the replica once all earlier batches are applied, and report any difference.
        case compare(CopyComparison)
        /// Delete everything that is stored for the primary, and then send the response.
        case delete(CopyAnswer?)
    }

    /// Changes that must be applied atomically, together with their position.
    package struct Batch: Equatable, Sendable {
        package var position: CopyPosition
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
    package private(set) var applied: CopyPosition?
    /// The replica has everything that the primary had at `applied`.
    package private(set) var isWhole: Bool
    /// The position up to which batches were passed to the shell; nil if no replica is being updated.
    private var received: CopyPosition?
    /// The parts of a batch that have arrived so far.
    private var begun: BatchCopy?

    /// - Parameters:
    ///   - applied: the position of a replica that an earlier process has stored; nil if there is none.
    ///   - isWhole: whether that replica is complete.
    package init(epoch: UInt64, applied: CopyPosition? = nil, isWhole: Bool = false) {
        self.epoch = epoch
        self.applied = applied
        self.received = applied
        self.isWhole = applied != nil && isWhole
    }

    /// The primary has opened a connection.
    ///
    /// - Parameter shortage: why this node cannot accept a replica now; nil if it can.
    /// - Returns: the first response to send.
    package mutating func onConnected(epoch: UInt64, shortage: CopyRefusal? = nil) -> CopyAnswer {
        self.begun = nil
        if epoch != self.epoch {
            self.forget()
            self.epoch = epoch
        }
        if let shortage { return .none(shortage) }
        return self.applied.map { .copied($0) } ?? .none(.noCopy)
    }

    /// A *copy* frame has arrived.
    ///
    /// - Parameter shortage: set if disk or memory runs short.
    /// - Throws: `LinkError` if the connection must be closed. The replica is then no longer updated.
    package mutating func onCopy(_ copy: BatchCopy, shortage: CopyRefusal? = nil) throws(LinkError) -> Instruction {
        guard copy.generation > 0 else {
            self.forget()
            return .delete(nil)
        }
        let isFirst = copy.page?.number == 1 && copy.generation > self.received?.generation ?? 0
        if !isFirst {
            // After a refusal, frames are ignored until the primary starts a new generation.
            guard let received = self.received, received.generation == copy.generation else { return .nothing }
            if self.has(copy, received) { return .answer(.copied(self.position(in: copy.generation))) }
            guard Self.isNext(copy, received) else { return self.refuse(.missingBatch) }
        }
        // A comparison needs no space.
        if let shortage, copy.comparison == nil { return self.refuse(shortage) }
        do throws(LinkError) {
            guard let whole = try self.join(copy) else {
                let isTooLong = self.begun.map { $0.changes.readableBytes > Self.batchBytesMax } ?? false
                // Respond to each part, so that a long batch on a slow link does not make this node appear
                // unresponsive.
                return isTooLong
                    ? self.refuse(.memoryShort) : .answer(.copied(self.position(in: copy.generation)))
            }
            let changes = try CopiedChanges.decode(whole.changes)
            if let comparison = whole.comparison, let received = self.received {
                return .compare(try CopyComparison(comparison, changes, at: received))
            }
            return .apply(self.take(whole, changes, isFirst: isFirst))
        } catch {
            self.forget()
            throw error
        }
    }

    /// The shell has applied a batch.
    ///
    /// - Returns: the response to send if the primary is connected.
    package mutating func onApplied(_ batch: Batch) -> CopyAnswer? {
        guard let received = self.received, received.generation == batch.position.generation else { return nil }
        if batch.isFirst { self.isWhole = false }
        if batch.isLast { self.isWhole = true }
        self.applied = batch.position
        return .copied(batch.position)
    }

    /// The shell could not apply a batch, and will not apply the following ones.
    ///
    /// - Returns: the response to send if the primary is connected.
    package mutating func onFailed(_ refusal: CopyRefusal) -> CopyAnswer {
        self.forget()
        return .none(refusal)
    }

    /// The replica differs from the primary's storage, or could not be read.
    ///
    /// - Returns: the response to send if the primary is connected.
    package mutating func onCompared(_ comparison: CopyComparison, _ refusal: CopyRefusal) -> CopyAnswer? {
        // The primary may have started a new generation since.
        guard self.received?.generation == comparison.position.generation else { return nil }
        return self.onFailed(refusal)
    }

    // MARK: Details

    /// The position that may be confirmed to the primary for a generation.
    private func position(in generation: UInt64) -> CopyPosition {
        guard let applied = self.applied, applied.generation == generation else {
            return CopyPosition(generation: generation, batch: 0, page: 0)
        }
        return applied
    }

    /// Whether the frame is a retransmission or a keep-alive.
    private func has(_ copy: BatchCopy, _ received: CopyPosition) -> Bool {
        guard copy.comparison == nil else { return false }
        return copy.page.map { $0.number <= received.page } ?? (copy.batch <= received.batch)
    }

    private static func isNext(_ copy: BatchCopy, _ received: CopyPosition) -> Bool {
        if copy.comparison != nil { return copy.batch == received.batch }
        if let page = copy.page { return page.number - 1 == received.page && copy.batch == received.batch }
        return copy.batch - 1 == received.batch
    }

    /// - Returns: the whole batch; nil if more parts will follow.
    private mutating func join(_ copy: BatchCopy) throws(LinkError) -> BatchCopy? {
        guard var whole = self.begun.take() else {
            if copy.hasMore { self.begun = copy }
            return copy.hasMore ? nil : copy
        }
        guard whole.batch == copy.batch, whole.page == copy.page, whole.comparison == copy.comparison,
            whole.generation == copy.generation
        else {
            throw LinkError(.malformed, "truncated replication batch")
        }
        whole.changes.writeImmutableBuffer(copy.changes)
        whole.hasMore = copy.hasMore
        if copy.hasMore { self.begun = whole }
        return copy.hasMore ? nil : whole
    }

    private mutating func take(_ copy: BatchCopy, _ changes: [StorageChange], isFirst: Bool) -> Batch {
        let page = copy.page?.number ?? self.received?.page ?? 0
        let position = CopyPosition(generation: copy.generation, batch: copy.batch, page: page)
        self.received = position
        return Batch(position: position, changes: changes, isFirst: isFirst, isLast: copy.page?.isLast ?? false)
    }

    /// Stops updating the replica. If the primary can rebuild it here, it stays until the new one is complete.
    private mutating func refuse(_ refusal: CopyRefusal) -> Instruction {
        self.forget()
        return refusal.canBeFilled ? .answer(.none(refusal)) : .delete(.none(refusal))
    }

    private mutating func forget() {
        self.applied = nil
        self.received = nil
        self.begun = nil
        self.isWhole = false
    }
}
