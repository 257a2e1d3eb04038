import NIOCore

/// Collects the identities of a session's deliveries that are only in storage, one page at a time.
///
/// Owned by the shard's event loop.
final class TailScan {
    private let shard: Shard
    private let number: UInt64
    private let shares: ShareNumbers
    private let lastMessage: UInt64
    private let done: (NumberRuns) -> Void
    private var found: NumberRuns = NumberRuns()

    init(_ session: Session, shard: Shard, done: @escaping (NumberRuns) -> Void) {
        self.shard = shard
        self.number = session.state.storedNumber
        self.shares = session.state.shares
        self.lastMessage = session.state.log.lastMessage
        self.done = done
    }

    func readPage(after message: UInt64) {
        let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
        let scan: NIOLoopBound<TailScan> = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
        self.shard.read(
            TailRead(session: self.number, after: message, countMax: 1_000, bytesMax: 1 << 20, includesPostponed: true)
            { page in
                mailbox.post(.command { _ in scan.value.onPage(page) })
            }
        )
    }

    private func onPage(_ page: [StoredMessage]) {
        for stored in page {
            stored.record.withUnsafeBytes { record in
                guard let message = MessageRecord.read(record), let entry = OutboundLog.Entry(stored.delivery) else {
                    return
                }
                self.found.insert(MessageID(of: message, entry, shares: self.shares))
            }
        }
        guard let last = page.last?.delivery.message, last < self.lastMessage else { return self.done(self.found) }
        self.readPage(after: last)
    }
}

@available(*, unavailable)
extension TailScan: Sendable {}
