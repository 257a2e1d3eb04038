import NIOCore
import Synchronization

/// Passes the writer's batches to the replicas, and holds their tickets until the replicas have confirmed them.
final class ReplicationFeed: Sendable {
    private struct State {
        var lastBatch: UInt64
        /// The last batch that was reported has reached no replica.
        var isBehind = false
        var hasPosition = false
        /// `BatchPosition.acknowledged` as it was last written.
        var storedAcknowledged: UInt64 = 0
        /// The batches that the replicas have yet to confirm, with their tickets.
        var waiting = CircularBuffer<(batch: UInt64, tickets: [StorageWriter.Ticket])>()
        /// How many calls are reporting tickets at the moment.
        var reportingCount = 0
        /// The caller of `finish`, which waits until `isIdle`.
        var end: CheckedContinuation<Void, Never>?

        var isIdle: Bool { self.waiting.isEmpty && self.reportingCount == 0 }
    }

    let replication: any StorageReplication
    private let bootEpoch: UInt64
    private let state: Mutex<State>

    /// - Parameter last: the number of the last batch.
    init(_ replication: any StorageReplication, after last: UInt64, bootEpoch: UInt64) {
        self.replication = replication
        self.bootEpoch = bootEpoch
        self.state = Mutex(State(lastBatch: last))
    }

    var lastBatch: UInt64 { self.state.withLock { $0.lastBatch } }

    /// Whether this process has stored an up-to-date batch position. Without one, the next process cannot tell that a
    /// replica was complete, and would revive sessions that have migrated.
    ///
    /// The position is also outdated once batches are acknowledged without their replica. The next process would regard
    /// that replica as complete, and discard those batches.
    var hasPosition: Bool {
        let isAlone: Bool = self.replication.acknowledged == nil
        return self.state.withLock { $0.hasPosition && !(isAlone && $0.storedAcknowledged < $0.lastBatch) }
    }

    /// Creates the replication batch for a write, and adds the batch's position to `changes`. Returns nil if there is
    /// nothing to replicate.
    ///
    /// - Parameter isAwaited: whether a ticket waits for the replicas. If they lack earlier changes, even a write
    ///   without replicated changes then gets an empty batch.
    func makeBatch(_ changes: inout [StorageChange], isAwaited: Bool) -> StoredBatch? {
        let replicated = changes.filter(\.isReplicated)
        let isBatch = !replicated.isEmpty || isAwaited && self.state.withLock({ $0.isBehind })
        guard isBatch || !self.hasPosition else { return nil }
        let number = self.lastBatch + (isBatch ? 1 : 0)
        let acknowledged = self.replication.acknowledged ?? number
        self.state.withLock { $0.storedAcknowledged = acknowledged }
        let position = BatchPosition(bootEpoch: self.bootEpoch, number: number, acknowledged: acknowledged)
        changes.append(.put(.setting(position.setting)))
        return isBatch ? StoredBatch(number: number, changes: replicated) : nil
    }

    /// Passes a batch that has been written locally to the replicas.
    ///
    /// - Parameters:
    ///   - batch: nil if none of the changes are replicated. The tickets still wait for earlier batches.
    ///   - report: called when the replicas have everything that the tickets wait for, or with false if no replica will
    ///     have it soon.
    func onWritten(
        _ batch: StoredBatch?,
        _ tickets: [StorageWriter.Ticket],
        _ report: @escaping @Sendable ([StorageWriter.Ticket], _ isReplicated: Bool) -> Void
    ) async {
        self.state.withLock { $0.hasPosition = true }
        guard let batch else {
            let mustWait = self.state.withLock { state in
                guard !state.waiting.isEmpty else { return false }
                state.waiting[state.waiting.index(before: state.waiting.endIndex)].tickets += tickets
                return true
            }
            if !mustWait, !tickets.isEmpty { report(tickets, true) }
            return
        }
        self.state.withLock { state in
            state.lastBatch = batch.number
            state.waiting.append((batch.number, tickets))
        }
        await self.replication.onWritten(batch) { self.onReplicated(batch.number, isReplicated: $0, report) }
    }

    private func onReplicated(
        _ number: UInt64,
        isReplicated: Bool,
        _ report: ([StorageWriter.Ticket], _ isReplicated: Bool) -> Void
    ) {
        let tickets = self.state.withLock { state in
            state.reportingCount += 1
            state.isBehind = !isReplicated
            var tickets: [StorageWriter.Ticket] = []
            while let first = state.waiting.first, first.batch <= number {
                tickets += first.tickets
                state.waiting.removeFirst()
            }
            return tickets
        }
        if !tickets.isEmpty { report(tickets, isReplicated) }
        let end = self.state.withLock { state in
            state.reportingCount -= 1
            return state.isIdle ? state.end.take() : nil
        }
        end?.resume()
    }

    /// Waits until the replicas have confirmed all batches, or are no longer awaited.
    func finish() async {
        await withCheckedContinuation { continuation in
            let isIdle = self.state.withLock { state in
                if !state.isIdle { state.end = continuation }
                return state.isIdle
            }
            if isIdle { continuation.resume() }
        }
    }
}

/// The stored position of the last replication batch.
struct BatchPosition {
    static let settingName = "batch"

    /// The process that assigned the number.
    var bootEpoch: UInt64
    var number: UInt64
    /// The last batch that may have been acknowledged when this one was written. A replica with that batch has
    /// everything that was acknowledged, except in the last moments of the process.
    var acknowledged: UInt64

    init(bootEpoch: UInt64, number: UInt64, acknowledged: UInt64) {
        self.bootEpoch = bootEpoch
        self.number = number
        self.acknowledged = acknowledged
    }

    /// Nil if the setting is malformed.
    init?(_ setting: Stored.Setting) {
        let numbers = setting.value.split(separator: " ").compactMap { UInt64($0) }
        // The limit ensures that later numbers cannot overflow.
        guard numbers.count == 3, numbers[1] < 1 << 63 else { return nil }
        self.init(bootEpoch: numbers[0], number: numbers[1], acknowledged: numbers[2])
    }

    var setting: Stored.Setting {
        Stored.Setting(name: Self.settingName, value: "\(self.bootEpoch) \(self.number) \(self.acknowledged)")
    }

    /// The batch number from which a new process continues. If the last process assigned no batch number, it may have
    /// made changes without replication, as earlier releases do. A number is then skipped, so that no replica counts as
    /// complete.
    func last(after bootEpoch: UInt64) -> UInt64 {
        bootEpoch == self.bootEpoch ? self.number : self.number + 1
    }
}
