import NIOCore
import Testing

@Suite("The loops of simulated shards")
struct ShardLayoutTests {
    private let time = VirtualTime()

    private func makeLoops(seed: UInt64 = 1) -> [VirtualLoop] {
        var layout = ShardLayout(seed: seed, count: 3, isScripted: false)
        return layout.makeLoops(first: VirtualLoop(self.time))
    }

    /// Gives the loops 300 tasks in turn, 0.1 ms apart, and returns the order in which they run.
    private func order(seed: UInt64) -> [Int] {
        let loops = self.makeLoops(seed: seed)
        var order: [Int] = []
        for task in (0..<300).reversed() {
            self.time.plan(at: self.time.now + UInt64(task + 1) * 100_000, on: loops[task % 3]) { order.append(task) }
        }
        self.time.run(until: self.time.now + 1_000_000_000)
        return order
    }

    @Test("the seed determines how event loops interleave, and each loop runs its tasks in deadline order")
    func interleaving() {
        let orders: [[Int]] = (1...5).map { self.order(seed: $0) }
        #expect(Set(orders).count > 1)
        #expect(orders[0] == self.order(seed: 1))
        for order in orders {
            for loop in 0..<3 {
                let own: [Int] = order.filter { $0 % 3 == loop }
                #expect(own == Array(stride(from: loop, to: 300, by: 3)))
            }
        }
    }

    @Test("inEventLoop is true only for the simulated event loop that runs the current task")
    func currentLoop() {
        let loops = self.makeLoops()
        var seen: [Bool] = []
        self.time.plan(at: self.time.now, on: loops[1]) { seen = loops.map(\.inEventLoop) }
        self.time.run(until: self.time.now + 1_000_000_000)
        #expect(seen == [false, true, false])
    }

    @Test("all event loops of a simulated process pause and die together")
    func loopsFailTogether() {
        let loops = self.makeLoops()
        loops[0].pausedUntil = 7
        loops[0].isDead = true
        #expect(loops.allSatisfy { $0.isDead && $0.pausedUntil == 7 })
    }
}
