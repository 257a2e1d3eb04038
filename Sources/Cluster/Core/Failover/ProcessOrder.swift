/// Orders the processes that have run under one member name.
///
/// Boot epochs increase within a data directory. A new directory derives its first epoch from the wall clock, which may
/// be wrong, so the processes of earlier directories are listed explicitly.
package struct ProcessOrder: Codable, Hashable, Sendable {
    private static let supersededMax: Int = 16

    /// The first known epoch of the current directory.
    private var first: UInt64 = 0
    /// The known processes of earlier directories, oldest first.
    private var superseded: [UInt64] = []

    package init() {}

    package func isSuperseded(_ epoch: UInt64) -> Bool { epoch < self.first || self.superseded.contains(epoch) }

    /// Later processes have greater ranks.
    func rank(_ epoch: UInt64) -> (era: Int, position: UInt64) {
        if let index: Int = self.superseded.firstIndex(of: epoch) { return (1, UInt64(index)) }
        return (epoch < self.first ? 0 : 2, epoch)
    }

    /// Records a process that has just appeared, and is therefore later than all `known` processes.
    package mutating func onProcess(_ epoch: UInt64, after known: Set<UInt64>, hasOtherDirectory: Bool) {
        let current: [UInt64] = known.filter { $0 != epoch && !self.isSuperseded($0) }.sorted()
        guard hasOtherDirectory || self.isSuperseded(epoch) || current.last ?? 0 > epoch else { return }
        let unlisted: [UInt64] = known.filter { $0 < self.first && !self.superseded.contains($0) }.sorted()
        self.superseded = (unlisted + self.superseded + current).filter { $0 != epoch }.suffix(Self.supersededMax)
        self.first = epoch
    }

    /// Records a finished process that a peer has reported, and whose epoch is higher than that of the running process.
    package mutating func onEarlierProcess(_ epoch: UInt64) {
        guard !self.isSuperseded(epoch) else { return }
        self.superseded = [epoch] + self.superseded.suffix(Self.supersededMax - 1)
    }
}
