import DunlinClusterCore
import LocalBroker
import NIOCore

/// The per-loop state for running the links' jobs. Owned by that event loop.
final class LinkWorker {
    let shard: Int
    let codec: ZstdSegmentCodec = ZstdSegmentCodec()

    init(shard: Int) {
        self.shard = shard
    }
}

@available(*, unavailable)
extension LinkWorker: Sendable {}

/// Runs the links' jobs on all of a node's event loops. A job has no side effects, so it can run on any loop, and more
/// than once.
///
/// The first shard's event loop, the *link loop*, owns all cluster links. Without parallel matching, it takes half of
/// the CPU time of a saturated receiver with four shards (`Benchmarks/scaling.py threads`). A node with several shards
/// therefore distributes compression, decompression and the matching of incoming messages over all loops.
///
/// `OrderedJobs` returns the results in order. The link loop applies a match (`RoutedBatch`) only if the routes to
/// sessions are unchanged, and otherwise matches again. Ordering, markers and acknowledgements thus work as with one
/// shard.
///
/// - A handoff costs two wake-ups, so small batches stay on the link loop (`OffloadLimits`), as do sockets and TLS.
/// - Retained messages, wills and messages for share groups stay there too, because they depend on its state.
/// - Each stage of a connection applies backpressure at 256 KiB of work in progress per shard, or at most 4 MiB.
/// - The link loop does a job itself if another loop has not finished it within 100 to 200 ms.
///
/// Owned by the link loop.
final class LinkWorkers {
    let loop: any EventLoop
    let limits: OffloadLimits
    /// Matches messages; nil in tests that have no broker.
    let broker: Broker?
    /// The link loop's own worker.
    let local: LinkWorker = LinkWorker(shard: 0)
    private let workers: [NIOLoopBoundBox<LinkWorker?>]
    private var rotation: WorkerRotation
    /// The number of jobs that were given to other loops.
    private(set) var offloadedCount: UInt64 = 0

    /// Returns nil if there is only one loop.
    ///
    /// - Parameter loops: the shards' loops, starting with the link loop.
    init?(loops: [any EventLoop], broker: Broker?, limits: OffloadLimits) {
        guard loops.count > 1 else { return nil }
        self.loop = loops[0]
        self.limits = limits
        self.broker = broker
        self.workers = loops.map { NIOLoopBoundBox.makeEmptyBox(valueType: LinkWorker.self, eventLoop: $0) }
        self.rotation = WorkerRotation(loops: loops.count)
    }

    /// How many uncompressed bytes one stage of one connection may have in progress.
    var windowBytes: Int { min(self.workers.count, 16) * (256 << 10) }

    /// Starts a job on another loop, and calls `done` on the link loop.
    ///
    /// - Parameter done: may be released on the other loop, so it must not retain objects of the link loop.
    /// - Returns: false, without starting the job, if it is the link loop's turn to run it.
    func start<Output: Sendable>(
        _ job: @escaping @Sendable (LinkWorker) -> Output,
        done: @escaping (Output) -> Void
    ) -> Bool {
        let shard: Int = self.rotation.next()
        guard shard != 0 else { return false }
        self.offloadedCount += 1
        let finish: (Output) -> Void = { [weak self] output in
            self?.rotation.onFinished(on: shard)
            done(output)
        }
        let bound: NIOLoopBound<(Output) -> Void> = NIOLoopBound(finish, eventLoop: self.loop)
        let box: NIOLoopBoundBox<LinkWorker?> = self.workers[shard]
        box.eventLoop.execute {
            let worker: LinkWorker = box.value ?? LinkWorker(shard: shard)
            box.value = worker
            let output: Output = job(worker)
            bound.eventLoop.execute { bound.value(output) }
        }
        return true
    }
}

@available(*, unavailable)
extension LinkWorkers: Sendable {}
