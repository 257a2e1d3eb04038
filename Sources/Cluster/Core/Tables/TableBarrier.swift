package import NIOCore

/// Delays SUBACKs until all linked peers know of the subscription, so that any message published afterwards on any node
/// is delivered. The wait is bounded, so an unresponsive peer cannot block subscribers.
///
/// A value without I/O or clock.
package struct TableBarrier<Waiter> {
    private struct Entry {
        var sequence: UInt64
        var deadline: NIODeadline
        var waiter: Waiter
    }

    /// The waiters, sorted by both sequence number and deadline, because neither ever decreases.
    private var entries: [Entry] = []

    package init() {}

    package var isEmpty: Bool { self.entries.isEmpty }
    /// When to release the first waiter in any case.
    package var nextDeadline: NIODeadline? { self.entries.first?.deadline }

    /// - Parameter sequence: the change of the table that the peers must have.
    package mutating func add(_ waiter: Waiter, sequence: UInt64, deadline: NIODeadline) {
        self.entries.append(Entry(sequence: sequence, deadline: deadline, waiter: waiter))
    }

    /// Removes and returns the waiters that need not wait any longer.
    ///
    /// - Parameter acknowledged: the last change that every linked peer has.
    package mutating func release(acknowledged: UInt64, now: NIODeadline) -> [Waiter] {
        let count = self.entries.prefix { $0.sequence <= acknowledged || $0.deadline <= now }.count
        guard count > 0 else { return [] }
        let released = self.entries.prefix(count).map(\.waiter)
        self.entries.removeFirst(count)
        return released
    }

    /// Checks that the waiters are sorted. `nextDeadline` relies on that order, and so does `release`, which could
    /// otherwise leave an overdue waiter behind.
    package var violatedInvariant: String? {
        guard self.entries.count > 1 else { return nil }
        let isSorted: Bool = zip(self.entries, self.entries.dropFirst()).allSatisfy {
            $0.sequence <= $1.sequence && $0.deadline <= $1.deadline
        }
        return isSorted ? nil : "the waiting SUBACKs are out of order"
    }
}
