import NIOCore
import NIOEmbedded
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// Link workers on four loops that run only when the test says so.
struct ManualWorkers {
    let loops: [EmbeddedEventLoop]
    let workers: LinkWorkers

    /// Every write of at least 1,000 bytes becomes a segment.
    static var limits: OffloadLimits {
        var limits = OffloadLimits()
        limits.segmentBytesMin = 1_000
        limits.busyBytes = 0
        return limits
    }

    static func with<Result>(_ body: (ManualWorkers) throws -> Result) throws -> Result {
        let loops = (0..<4).map { _ in EmbeddedEventLoop() }
        let workers = try #require(LinkWorkers(loops: loops, broker: nil, limits: Self.limits))
        let manual = ManualWorkers(loops: loops, workers: workers)
        // An embedded loop must not be freed with tasks left.
        defer {
            manual.finishAll()
            manual.wait(periods: 3)
        }
        return try body(manual)
    }

    /// Runs one loop's jobs and hands their results to the link loop.
    func finish(on loop: Int) {
        self.loops[loop].run()
        self.loops[0].run()
    }

    func finishAll() {
        for loop in self.loops.indices { self.finish(on: loop) }
    }

    func wait(periods: Int) {
        self.loops[0].advanceTime(by: self.workers.limits.timeout * periods)
    }

    /// Finishes one loop's jobs, lets the link loop take jobs back, or does nothing.
    func step(using generator: inout some RandomNumberGenerator) {
        let choice = Int.random(in: 0..<12, using: &generator)
        if choice == 0 { self.wait(periods: 1) } else if choice < self.loops.count { self.finish(on: choice) }
    }
}
