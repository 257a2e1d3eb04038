package import DunlinStorage
import NIOCore

/// A backup's view of the copy that it has for one owner: which batches go into it, and what to answer.
///
/// It outlives connections. The copy itself is the shell's: it carries out what `apply` says, in order, and reports each.
package struct ReplicaReceiver: Sendable {
    package enum Instruction: Equatable, Sendable {
        case nothing
        case answer(CopyAnswer)
        case apply(Batch)
        /// Compare this with the copy when all batches before are applied, and report a difference.
        case compare(CopyComparison)
        /// Delete all that is stored for the owner, then answer.
        case delete(CopyAnswer?)
    }

    /// Changes to be carried out together, or not at all. Their position must be stored with them.
    package struct Batch: Equatable, Sendable {
        package var position: CopyPosition
        package var changes: [StorageChange]
        /// Begins an empty copy. An older one that is whole should be kept until the new one is whole, too.
        package var isFirst: Bool
        /// The copy is whole with it.
        package var isLast: Bool
    }

    /// The bytes of a batch that comes in several frames are bounded by this.
    package static let batchBytesMax = 256 << 20

    /// The owner's boot epoch.
    package private(set) var epoch: UInt64
    /// Up to where the copy is applied; nil if there is none.
    package private(set) var applied: CopyPosition?
    /// The copy has everything that the owner had at `applied`.
    package private(set) var isWhole: Bool
    /// Up to where batches were given to the shell; nil if none is followed.
    private var received: CopyPosition?
    /// The parts of a batch that have come so far.
    private var begun: BatchCopy?

    /// - Parameters:
    ///   - applied: what is stored of an earlier process; nil for nothing.
    ///   - isWhole: whether that was ever filled.
    package init(epoch: UInt64, applied: CopyPosition? = nil, isWhole: Bool = false) {
        self.epoch = epoch
        self.applied = applied
        self.received = applied
        self.isWhole = applied != nil && isWhole
    }

    /// The owner has opened a connection.
    ///
    /// - Parameter shortage: why no copy can be taken now; nil if one can.
    /// - Returns: what to send first.
    package mutating func onConnected(epoch: UInt64, shortage: CopyRefusal? = nil) -> CopyAnswer {
        self.begun = nil
        if epoch != self.epoch {
            self.forget()
            self.epoch = epoch
        }
        if let shortage { return .none(shortage) }
        return self.applied.map { .copied($0) } ?? .none(.noCopy)
    }

    /// A *copy* frame has come.
    ///
    /// - Parameter shortage: set if disk or memory runs short.
    /// - Throws: `LinkError` if the connection must be closed. The copy is not followed any more then.
    package mutating func onCopy(_ copy: BatchCopy, shortage: CopyRefusal? = nil) throws(LinkError) -> Instruction {
        guard copy.generation > 0 else {
            self.forget()
            return .delete(nil)
        }
        let isFirst = copy.page?.number == 1 && copy.generation > self.received?.generation ?? 0
        if !isFirst {
            // After a refusal nothing counts until the owner begins anew.
            guard let received = self.received, received.generation == copy.generation else { return .nothing }
            if self.has(copy, received) { return .answer(.copied(self.position(in: copy.generation))) }
            guard Self.isNext(copy, received) else { return self.refuse(.missingBatch) }
        }
        // A comparison needs no room.
        if let shortage, copy.comparison == nil { return self.refuse(shortage) }
        do throws(LinkError) {
            guard let whole = try self.join(copy) else {
                let isTooLong = self.begun.map { $0.changes.readableBytes > Self.batchBytesMax } ?? false
                // Each part is answered, so that a long batch on a slow link is not taken for silence.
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

    /// The shell has carried out a batch.
    ///
    /// - Returns: what to send on the owner's present connection, if there is one.
    package mutating func onApplied(_ batch: Batch) -> CopyAnswer? {
        guard let received = self.received, received.generation == batch.position.generation else { return nil }
        if batch.isFirst { self.isWhole = false }
        if batch.isLast { self.isWhole = true }
        self.applied = batch.position
        return .copied(batch.position)
    }

    /// The shell could not carry out a batch, and will not carry out those behind it.
    ///
    /// - Returns: what to send on the owner's present connection, if there is one.
    package mutating func onFailed(_ refusal: CopyRefusal) -> CopyAnswer {
        self.forget()
        return .none(refusal)
    }

    /// The copy differs from its owner's storage, or could not be read.
    ///
    /// - Returns: what to send on the owner's present connection, if there is one.
    package mutating func onCompared(_ comparison: CopyComparison, _ refusal: CopyRefusal) -> CopyAnswer? {
        // The owner may have begun a new one since.
        guard self.received?.generation == comparison.position.generation else { return nil }
        return self.onFailed(refusal)
    }

    // MARK: Details

    /// What the owner may know as confirmed of a generation.
    private func position(in generation: UInt64) -> CopyPosition {
        guard let applied = self.applied, applied.generation == generation else {
            return CopyPosition(generation: generation, batch: 0, page: 0)
        }
        return applied
    }

    /// Whether it was sent again, or only asks for a sign of life.
    private func has(_ copy: BatchCopy, _ received: CopyPosition) -> Bool {
        guard copy.comparison == nil else { return false }
        return copy.page.map { $0.number <= received.page } ?? (copy.batch <= received.batch)
    }

    private static func isNext(_ copy: BatchCopy, _ received: CopyPosition) -> Bool {
        if copy.comparison != nil { return copy.batch == received.batch }
        if let page = copy.page { return page.number - 1 == received.page && copy.batch == received.batch }
        return copy.batch - 1 == received.batch
    }

    /// - Returns: the whole batch; nil if there is more to come.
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

    /// Follows the copy no longer. If it is only incomplete, it stays until there is a better one.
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
