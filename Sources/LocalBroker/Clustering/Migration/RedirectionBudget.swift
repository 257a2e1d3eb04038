import NIOCore
import Synchronization

/// Counts the memory of all `HeldRedirections`, and slows their sources down above `MemoryBudget.redirectionBytes`.
///
/// A held message has been acknowledged to its publisher, so it cannot be dropped. But it comes from an outbox, here or
/// at a peer, which sends only a window of unconfirmed messages and keeps the rest in storage. Above the limit, this
/// node postpones its confirmations until merges have ended. It still reads its links, because a merge may wait for a
/// session that is arriving over one of them.
final class RedirectionBudget: Sendable {
    private let bytes: Atomic<Int> = Atomic(0)
    private let waiters: Mutex<[@Sendable () -> Void]> = Mutex([])

    var heldBytes: Int { self.bytes.load(ordering: .relaxed) }

    func add(_ count: Int) { self.bytes.add(count, ordering: .relaxed) }

    func remove(_ count: Int, limit: Int) {
        let woken = self.waiters.withLock { waiters in
            self.bytes.subtract(count, ordering: .relaxed).newValue <= limit ? exchange(&waiters, with: []) : []
        }
        for wake in woken { wake() }
    }

    /// Calls `wake`, on any thread, as soon as the held messages are within the limit.
    func wait(limit: Int, _ wake: @escaping @Sendable () -> Void) {
        let mustWait = self.waiters.withLock { waiters in
            guard self.heldBytes > limit else { return false }
            waiters.append(wake)
            return true
        }
        if !mustWait { wake() }
    }
}

extension BrokerShared {
    var redirectionBytesMax: Int {
        MemoryBudget(markBytes: self.memoryMarkBytes.load(ordering: .relaxed)).redirectionBytes
    }
}

extension Shard {
    var holdsTooManyRedirections: Bool {
        let bytes = self.shared.reconciliation.redirections.heldBytes
        return bytes > 0 && bytes > self.shared.redirectionBytesMax
    }

    /// Calls `body` when the held redirections are within their budget, but never synchronously.
    func whenRedirectionsFit(_ body: @escaping () -> Void) {
        let bound = NIOLoopBound(body, eventLoop: self.eventLoop)
        let mailbox = self.shared.mailboxes[self.index]
        self.shared.reconciliation.redirections.wait(limit: self.shared.redirectionBytesMax) {
            mailbox.post(.command { _ in bound.value() })
        }
    }
}
