import NIOCore
import Synchronization

/// Gives copies what the writer has written, and keeps the answers that wait for them.
final class CopyFeed: Sendable {
    private struct State {
        var lastBatch: UInt64
        /// No copy has the last batch that was answered.
        var isBehind = false
        var hasPosition = false
        /// `BatchPosition.answered` as it was last written.
        var storedAnswered: UInt64 = 0
        /// Batches that the copies do not have yet, and who waits for them.
        var waiting = CircularBuffer<(batch: UInt64, tickets: [StorageWriter.Ticket])>()
        /// Answers that are being given.
        var answering = 0
        /// Waits for all of this.
        var end: CheckedContinuation<Void, Never>?

        var isIdle: Bool { self.waiting.isEmpty && self.answering == 0 }
    }

    let copies: any StorageCopies
    private let bootEpoch: UInt64
    private let state: Mutex<State>

    /// - Parameter last: the number of the last batch.
    init(_ copies: any StorageCopies, after last: UInt64, bootEpoch: UInt64) {
        self.copies = copies
        self.bootEpoch = bootEpoch
        self.state = Mutex(State(lastBatch: last))
    }

    var lastBatch: UInt64 { self.state.withLock { $0.lastBatch } }

    /// Whether this process has stored the number of a batch. Without one, the next process cannot tell that a copy was
    /// complete, and would revive sessions that have moved.
    ///
    /// The position is also outdated when batches are acknowledged without their replica. The next process would take that
    /// replica for complete, and discard them.
    var hasPosition: Bool {
        let isAlone: Bool = self.copies.answered == nil
        return self.state.withLock { $0.hasPosition && !(isAlone && $0.storedAnswered < $0.lastBatch) }
    }

    /// Makes a batch of changes that are to be written, and adds its number to them; nil if there is nothing to copy.
    ///
    /// - Parameter isAwaited: whether someone waits for the copies. If they lack earlier changes, there is a batch without any.
    func makeBatch(_ changes: inout [StorageChange], isAwaited: Bool) -> StoredBatch? {
        let copied = changes.filter(\.isCopied)
        let isBatch = !copied.isEmpty || isAwaited && self.state.withLock({ $0.isBehind })
        guard isBatch || !self.hasPosition else { return nil }
        let number = self.lastBatch + (isBatch ? 1 : 0)
        let answered = self.copies.answered ?? number
        self.state.withLock { $0.storedAnswered = answered }
        let position = BatchPosition(bootEpoch: self.bootEpoch, number: number, answered: answered)
        changes.append(.put(.setting(position.setting)))
        return isBatch ? StoredBatch(number: number, changes: copied) : nil
    }

    /// Hands over what is written.
    ///
    /// - Parameters:
    ///   - batch: nil if nothing of it is copied. Its tickets wait all the same, for the batches before.
    ///   - answer: called when the copies have all that the tickets wait for, or with false if none will have it soon.
    func onWritten(
        _ batch: StoredBatch?,
        _ tickets: [StorageWriter.Ticket],
        _ answer: @escaping @Sendable ([StorageWriter.Ticket], _ isCopied: Bool) -> Void
    ) async {
        self.state.withLock { $0.hasPosition = true }
        guard let batch else {
            let mustWait = self.state.withLock { state in
                guard !state.waiting.isEmpty else { return false }
                state.waiting[state.waiting.index(before: state.waiting.endIndex)].tickets += tickets
                return true
            }
            if !mustWait, !tickets.isEmpty { answer(tickets, true) }
            return
        }
        self.state.withLock { state in
            state.lastBatch = batch.number
            state.waiting.append((batch.number, tickets))
        }
        await self.copies.onWritten(batch) { self.onCopied(batch.number, isCopied: $0, answer) }
    }

    private func onCopied(
        _ number: UInt64,
        isCopied: Bool,
        _ answer: ([StorageWriter.Ticket], _ isCopied: Bool) -> Void
    ) {
        let tickets = self.state.withLock { state in
            state.answering += 1
            state.isBehind = !isCopied
            var tickets: [StorageWriter.Ticket] = []
            while let first = state.waiting.first, first.batch <= number {
                tickets += first.tickets
                state.waiting.removeFirst()
            }
            return tickets
        }
        if !tickets.isEmpty { answer(tickets, isCopied) }
        let end = self.state.withLock { state in
            state.answering -= 1
            return state.isIdle ? state.end.take() : nil
        }
        end?.resume()
    }

    /// Waits until the copies have all that was handed over, or are not waited for any more.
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

/// The number of the last batch, as it is stored.
struct BatchPosition {
    static let settingName = "batch"

    /// The process that has given the number.
    var bootEpoch: UInt64
    var number: UInt64
    /// The last batch whose answers may have gone out when this one was written. A copy that has it has all that was
    /// acknowledged, but for what came within moments of the end.
    var answered: UInt64

    init(bootEpoch: UInt64, number: UInt64, answered: UInt64) {
        self.bootEpoch = bootEpoch
        self.number = number
        self.answered = answered
    }

    /// Nil if the setting is malformed.
    init?(_ setting: Stored.Setting) {
        let numbers = setting.value.split(separator: " ").compactMap { UInt64($0) }
        // There is always a next one.
        guard numbers.count == 3, numbers[1] < 1 << 63 else { return nil }
        self.init(bootEpoch: numbers[0], number: numbers[1], answered: numbers[2])
    }

    var setting: Stored.Setting {
        Stored.Setting(name: Self.settingName, value: "\(self.bootEpoch) \(self.number) \(self.answered)")
    }

    /// The number that a new process goes on from. If the last process has given none, it may have changed something
    /// without copies, as earlier releases do. Then no copy may count as complete.
    func last(after bootEpoch: UInt64) -> UInt64 {
        bootEpoch == self.bootEpoch ? self.number : self.number + 1
    }
}
