import NIOCore
import Protocol
import Synchronization

/// A batch of a peer's messages, matched with this node's subscribers in advance.
///
/// Any shard can compute a batch, because matching has no side effects. The link loop applies the batch in its turn,
/// and only if the routes to sessions are unchanged. The effect is therefore the same as if the link loop had matched
/// the messages itself, and ordering, migration markers and acknowledgements need no further rules.
package struct RoutedBatch: Sendable {
    /// Consecutive messages that were matched.
    struct Run: Sendable {
        var count: Int = 0
        /// Where the run ends in each of the `crossShardBuffers`.
        var ends: [Int] = []
        /// The shards that must store some of the messages before they are acknowledged.
        var storingShards: UInt64 = 0
        var hasExactlyOnce: Bool = false
        var origins: [MessageOrigin] = []
    }

    enum Step: Sendable {
        case matched(Run)
        /// A part of the batch's records that the link loop must handle itself.
        case unmatched(Range<Int>)
    }

    /// Matching stops after this many routes, which bounds the size of the `crossShardBuffers`.
    package static let routesMax: Int = 64 << 10

    /// See `RoutingReader.sessionGeneration`.
    let generation: UInt64
    /// The matched messages and their receivers, indexed by shard.
    fileprivate(set) var crossShardBuffers: [CrossShardBuffer]
    fileprivate(set) var steps: [Step] = []
    package fileprivate(set) var routeCount: Int = 0

    /// Ends a run. The records in `unmatched` follow it.
    fileprivate mutating func finish(_ run: inout Run, before unmatched: Range<Int>) {
        if run.count > 0 {
            run.ends = self.crossShardBuffers.map(\.buffer.writerIndex)
            self.steps.append(.matched(exchange(&run, with: Run())))
        }
        guard !unmatched.isEmpty else { return }
        if case .unmatched(let earlier) = self.steps.last {
            self.steps[self.steps.count - 1] = .unmatched(earlier.lowerBound..<unmatched.upperBound)
        } else {
            self.steps.append(.unmatched(unmatched))
        }
    }
}

extension Delivery {
    /// Matches a peer's messages without delivering them.
    ///
    /// - Parameter records: read in place. The result holds copies and offsets, but no pointers.
    func route(_ records: UnsafeRawBufferPointer) -> RoutedBatch {
        self.shard.enterTable()
        var batch: RoutedBatch = RoutedBatch(
            generation: self.reader.sessionGeneration,
            crossShardBuffers: Array(repeating: CrossShardBuffer(), count: self.shared.shardCount)
        )
        var run: RoutedBatch.Run = RoutedBatch.Run()
        var start: Int = 0
        var end: Int = 0
        while batch.routeCount < RoutedBatch.routesMax, let message = MessageRecord.next(in: records, at: &end) {
            defer { start = end }
            let origin: MessageOrigin? = message.origin.count > 0 ? MessageOrigin(message.origin) : nil
            // The handling of these messages depends on earlier ones, so they are left to the link loop.
            guard !message.retain, !message.id.isWill, message.groups.count == 0, origin?.earlier == nil else {
                batch.finish(&run, before: start..<end)
                continue
            }
            run.count += 1
            if let origin { run.origins.append(origin) }
            if message.qos == .exactlyOnce { run.hasExactlyOnce = true }
            self.reader.match(topic: message.topic, into: &self.matches)
            batch.routeCount += self.matches.routeCount
            run.storingShards |= self.addMatchedSessions(of: message, to: &batch.crossShardBuffers)
        }
        batch.finish(&run, before: start..<records.count)
        return batch
    }

    /// - Returns: the shards that must store the message.
    private func addMatchedSessions(of message: MessageView, to crossShardBuffers: inout [CrossShardBuffer]) -> UInt64 {
        var touched: UInt64 = 0
        var storing: UInt64 = 0
        for index in 0..<self.matches.runCount {
            for route in self.matches[index] where route.subscriber.isSession {
                let receiver: CrossShardBuffer.Receiver = CrossShardBuffer.Receiver(route, message: message)
                let shard: Int = Int(route.subscriber.shard)
                let bit: UInt64 = 1 << UInt64(shard)
                if touched & bit == 0 { crossShardBuffers[shard].begin(publisher: 0) }
                crossShardBuffers[shard].add(receiver)
                touched |= bit
                if receiver.isAwaited { storing |= bit }
            }
        }
        while touched != 0 {
            crossShardBuffers[touched.trailingZeroBitCount].finish(message)
            touched &= touched - 1
        }
        return storing
    }

    /// Whether the link loop would find the same receivers. This holds until the end of the tick.
    func isCurrent(_ batch: RoutedBatch) -> Bool {
        self.shard.enterTable()
        return batch.generation == self.reader.sessionGeneration
    }

    /// Delivers a run to the link shard's sessions, and passes it on to the other shards.
    ///
    /// - Parameter crossShardBuffers: the batch's buffers for the shards, read up to the start of the run.
    func apply(_ run: RoutedBatch.Run, from crossShardBuffers: inout [ByteBuffer], peer: PeerSlot) {
        if !run.origins.isEmpty {
            self.shared.takenMessages.withLock { for origin in run.origins { $0.note(origin) } }
        }
        for (shard, end) in run.ends.enumerated() {
            let length: Int = end - crossShardBuffers[shard].readerIndex
            guard length > 0, let entries = crossShardBuffers[shard].readSlice(length: length) else { continue }
            if shard == self.shard.index {
                self.deliverPosted(entries, from: shard, node: peer)
            } else {
                self.shard.pending.awaitedShards |= run.storingShards & (1 << UInt64(shard))
                self.withCrossShardBuffer(shard) { $0.append(entries: entries) }
            }
        }
    }
}
