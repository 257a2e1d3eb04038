import Synchronization

/// The memory that all failover replays of a node share: snapshots, cursors, and the live messages that wait for them.
package final class ReplayBudget: Sendable {
    /// A part of the budget, which is returned when the last reference to it ends.
    final class Reservation: Sendable {
        private let budget: ReplayBudget
        private let bytes: Atomic<Int> = Atomic(0)

        init(of budget: ReplayBudget, bytes: Int = 0) {
            self.budget = budget
            self.add(bytes)
        }

        deinit { self.budget.used.subtract(self.bytes.load(ordering: .relaxed), ordering: .relaxed) }

        /// Reserves memory for one client's copies of messages. Copies leave an eighth of the budget free, so that slow
        /// clients do not keep others from getting a cursor.
        ///
        /// - Returns: false if there is no room.
        func grow(by bytes: Int) -> Bool {
            guard self.budget.hasRoom(for: bytes + self.budget.limit / 8) else { return false }
            self.add(bytes)
            return true
        }

        private func add(_ bytes: Int) {
            self.bytes.add(bytes, ordering: .relaxed)
            self.budget.used.add(bytes, ordering: .relaxed)
        }
    }

    private let used: Atomic<Int> = Atomic(0)
    private let bytesMax: Atomic<Int>

    init(limit: Int) {
        self.bytesMax = Atomic(limit)
    }

    var limit: Int {
        get { self.bytesMax.load(ordering: .relaxed) }
        set { self.bytesMax.store(newValue, ordering: .relaxed) }
    }

    var usedBytes: Int { self.used.load(ordering: .relaxed) }
    /// Whether clients that do not read must give up their replays.
    var isTight: Bool { !self.hasRoom(for: self.limit / 4) }

    func hasRoom(for bytes: Int) -> Bool { bytes <= self.limit - self.usedBytes }
}
