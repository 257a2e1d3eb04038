import TestSupport

/// Chooses each process's shards and each connection's shard. It has its own generator, so that a seed has the same
/// nodes and clients with any number of shards.
struct ShardLayout {
    /// The number of shards; nil if each process chooses its own at random.
    private let count: Int?
    private var generator: SplitMix64
    let stallNanosecondsMax: UInt64

    init(seed: UInt64, count: Int?, isScripted: Bool) {
        let hasOneShard = [2, 6, 10].contains(Int(seed % 11))
        self.count = count ?? (hasOneShard ? 1 : nil)
        self.generator = SplitMix64(seed: seed ^ 0x5348_4152_4453)
        // A stall would make a script miss the moment for its fault.
        self.stallNanosecondsMax = self.count == 1 || isScripted ? 0 : 10_000_000
    }

    /// The loops of a new process, starting with its link loop. Only one of them stalls.
    mutating func makeLoops(first: VirtualLoop) -> [VirtualLoop] {
        let count = self.count ?? self.pick([1, 2, 2, 3, 3, 4])
        guard count > 1 else { return [first] }
        let loops = [first] + (1..<count).map { _ in VirtualLoop(first.time, inProcessOf: first) }
        let slow = self.pick(loops)
        for loop in loops {
            let stall: UInt64 = loop === slow ? self.stallNanosecondsMax : 0
            loop.lag = LoopLag(seed: self.generator.next(), stallNanosecondsMax: stall)
        }
        return loops
    }

    mutating func pick<Element>(_ all: [Element]) -> Element {
        all[Int.random(in: all.indices, using: &self.generator)]
    }
}
