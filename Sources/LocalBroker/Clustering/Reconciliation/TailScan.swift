import NIOCore

/// Collects the identities of a session's deliveries that are only in storage, one page at a time. A further run covers
/// the deliveries that have been stored since.
///
/// Owned by the shard's event loop.
final class TailScan {
    /// The limit on `found.weight`, which corresponds to 4 MiB of memory. The scan stops at this limit, and the ledger
    /// then removes the duplicates that the merge misses.
    static let weightMax: Int = 256 * 1_024

    private let shard: Shard
    private let session: Session
    private let unidentifiedThrough: UInt64
    private var cursor: UInt64
    private(set) var found: NumberRuns = NumberRuns()

    /// - Parameter unidentifiedThrough: the highest storage number at which a message without an identity is collected.
    init(_ session: Session, shard: Shard, unidentifiedThrough: UInt64 = .max) {
        self.shard = shard
        self.session = session
        self.unidentifiedThrough = unidentifiedThrough
        self.cursor =
            session.state.queue.tail.count > 0 ? session.state.queue.tail.after : session.state.queue.lastMessage
    }

    /// Reads up to the current end of the queue. `done` may be called at once.
    func run(until deadline: NIODeadline = .distantFuture, _ done: @escaping () -> Void) {
        self.readPage(last: self.session.state.queue.lastMessage, deadline: deadline, done)
    }

    /// Skips the messages above `number`, provided that all messages up to it have been read.
    func skipAppended(after number: UInt64) {
        if self.cursor >= number { self.cursor = self.session.state.queue.lastMessage }
    }

    private func readPage(last: UInt64, deadline: NIODeadline, _ done: @escaping () -> Void) {
        let number: UInt64 = self.session.state.storedNumber
        guard number != 0, self.cursor < last, self.found.weight < Self.weightMax, self.shard.now < deadline else {
            return done()
        }
        let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
        let bound = NIOLoopBound((scan: self, done: done), eventLoop: self.shard.eventLoop)
        self.shard.journal.read(
            TailRead(session: number, after: self.cursor, countMax: 1_000, bytesMax: 1 << 20, includesPostponed: true) {
                page in
                mailbox.post(
                    .command { _ in
                        let (scan, done) = bound.value
                        scan.onPage(page, last: last)
                        scan.readPage(last: last, deadline: deadline, done)
                    }
                )
            }
        )
    }

    private func onPage(_ page: [StoredMessage], last: UInt64) {
        for stored in page {
            stored.record.withUnsafeBytes { record in
                guard let message = MessageRecord.read(record), let entry = SessionQueue.Entry(stored.delivery),
                    message.id.isPresent || entry.message <= self.unidentifiedThrough
                else { return }
                self.found.insert(MessageID(of: message, entry, shares: self.session.state.shares))
            }
        }
        self.cursor = page.last?.delivery.message ?? last
    }
}

@available(*, unavailable)
extension TailScan: Sendable {}
