import Synchronization

/// Limits the number of open event streams.
final class StreamLimit: Sendable {
    /// Counts as one open stream for as long as it exists, so a response that is never sent releases it too.
    final class Slot: Sendable {
        private let limit: StreamLimit

        fileprivate init(_ limit: StreamLimit) {
            self.limit = limit
        }

        deinit {
            self.limit.count.withLock { $0 -= 1 }
        }
    }

    private static let countMax: Int = 32

    private let count: Mutex<Int> = Mutex(0)

    /// - Throws: `ConsoleProblem` if the limit is reached.
    func reserve() throws(ConsoleProblem) -> Slot {
        let isFree: Bool = self.count.withLock { count in
            guard count < Self.countMax else { return false }
            count += 1
            return true
        }
        guard isFree else {
            throw ConsoleProblem(
                .tooMany,
                "This node already serves \(Self.countMax) event streams. Close one, or use another node."
            )
        }
        return Slot(self)
    }
}
