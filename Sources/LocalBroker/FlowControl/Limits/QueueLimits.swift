import NIOCore
import Synchronization

/// A persistent session whose queue is close to its limit.
package struct FillingQueue: Sendable {
    package let clientID: String
    package let isBridge: Bool
    package let messages: Int
    package let isFull: Bool
    /// Publishers to the session's topics are refused.
    package let isRejecting: Bool
}

/// The limits of a session's queue, and what happens when it reaches them.
struct QueueLimits {
    let shard: Shard
    private var shared: BrokerShared { self.shard.shared }

    /// A queue this short always has room on the disk, so most messages skip the calculation.
    static let shortQueueBytes: Int = 16 << 10

    private func isOnDisk(_ session: Session) -> Bool { self.shard.limits.usesDisk && session.state.storedNumber != 0 }

    private func followsDisk(_ session: Session) -> Bool {
        self.isOnDisk(session) && !self.shard.configuration.hasQueueByteLimit
    }

    /// A node without a data directory keeps its storage in memory, and so the tails of its queues too.
    func hasTailOnDisk(_ session: Session) -> Bool {
        session.state.queue.tail.count > 0 && self.shard.configuration.showsStorage
    }

    /// Whether lowering the queue limits has not helped, because the memory is spread over many short queues.
    private var isMemoryExhausted: Bool {
        self.shard.limits.memoryLevel == MemoryGovernor.levelMax
            && self.shared.refusesSessionsForMemory.load(ordering: .relaxed)
    }

    func countMax(of session: Session) -> Int {
        self.isOnDisk(session) && !self.shard.configuration.hasQueueCountLimit
            ? .max : self.shard.configuration.maximumQueuedMessages
    }

    /// The limit for `SessionQueue.byteCount`, unless memory is short.
    func bytesMax(of session: Session) -> Int {
        guard self.followsDisk(session) else { return self.shard.configuration.maximumQueuedBytes }
        // A queue that is migrating or being merged has no limit, because it temporarily takes twice its space.
        guard session.lifecycle.isSettled, session.occasional.sink == nil else { return .max }
        guard session.connection != nil else { return self.diskBytesMax(of: session, isConnected: false) }
        return max(self.diskBytesMax(of: session, isConnected: true), self.shard.configuration.maximumQueuedBytes)
    }

    func diskBytesMax(of session: Session, isConnected: Bool) -> Int {
        // A promoted replica has no disk limit, because its sessions are about to migrate.
        guard let bytes: Int = self.shared.storage?.space?.queueBytesMax(isConnected: isConnected) else { return .max }
        return max(Self.shortQueueBytes, bytes - session.state.queue.waitingCount * QueueSpace.rowBytes)
    }

    @inline(__always)
    func hasRoom(for size: Int, in session: Session) -> Bool {
        let bytes: Int = session.state.queue.byteCount + size
        return session.state.queue.waitingCount < self.shard.configuration.maximumQueuedMessages
            && bytes < self.shard.limits.queuedBytesMax
            && (bytes < Self.shortQueueBytes && self.shard.limits.memoryLevel == 0 || session.connection != nil)
            || self.hasRoomInLongQueue(for: size, in: session)
    }

    @inline(never)
    private func hasRoomInLongQueue(for size: Int, in session: Session, withAllowance: Bool = false) -> Bool {
        var (count, bytes) = session.countedQueue
        if withAllowance {
            count -= ExpiredMessages.allowance(forCount: self.countMax(of: session))
            bytes -= ExpiredMessages.allowance(forBytes: self.bytesMax(of: session))
        }
        // A memory shortage is no reason to drop messages that go to a disk.
        let takesMemory: Bool = !self.followsDisk(session) && !self.hasTailOnDisk(session)
        let canSpill: Bool = session.state.storedNumber != 0 && self.shard.configuration.showsStorage
        if !canSpill, session.connection == nil, self.isMemoryExhausted { return false }
        return count < self.countMax(of: session)
            && bytes + size < (takesMemory ? self.shard.limits.queuedBytesMax : self.bytesMax(of: session))
    }

    /// Whether a client's full queue takes a QoS 1 or 2 message anyway: see `mayExceedDiskShare`.
    @inline(never)
    func findsRoom(for size: Int, in session: Session) -> Bool {
        let (count, bytes): (Int, Int) = session.countedQueue
        guard self.followsDisk(session), count < self.countMax(of: session) else { return false }
        return self.mayExceedDiskShare(
            by: bytes + size - self.bytesMax(of: session),
            disconnectedAt: session.connection == nil ? session.disconnectedAt : nil
        )
    }

    /// Whether a queue may exceed its share of the disk, because abandoned sessions will make room, or because the
    /// share is not what limits it (`QueueSpace.isCrowdedOut`).
    func mayExceedDiskShare(by bytes: Int, disconnectedAt: UInt64?) -> Bool {
        guard let space: SpaceGuard = self.shared.storage?.space else { return false }
        // A share can grow by more than the space that is freed.
        return space.isCrowdedOut
            || self.shared.abandoned.request(
                bytes: bytes / 2,
                disconnectedAt: disconnectedAt,
                now: self.shard.nowMilliseconds
            ) && self.shared.abandoned.covers(bytes: bytes, now: self.shard.nowMilliseconds)
    }

    /// Discards the expired messages of a full queue.
    ///
    /// - Returns: whether the message may be queued now.
    @inline(never)
    func discardExpired(for size: Int, in session: Session) -> Bool {
        ExpiredMessages(shard: self.shard, session: session).makeRoom { withAllowance in
            guard withAllowance else { return self.hasRoom(for: size, in: session) }
            // `dropOldest` accepts the new message anyway, so it gets the allowance only if expired messages are
            // expected.
            guard session.expectsExpired || self.shard.configuration.queueFullPolicy != .dropOldest else {
                return false
            }
            return self.hasRoomInLongQueue(for: size, in: session, withAllowance: true)
        }
    }

    /// Whether a connected client's queue is long enough for backpressure. The rest of the limit is for messages that
    /// are already in flight. Call it only if the queue exceeds a quarter of a configured limit.
    func isNearLimit(_ session: Session) -> Bool {
        let bytes: Int =
            self.followsDisk(session)
            ? max(self.diskBytesMax(of: session, isConnected: false), self.shard.configuration.maximumQueuedBytes / 4)
            : self.shard.limits.queuedBytesMax / 4
        return session.state.queue.byteCount > bytes
            || session.state.queue.waitingCount > self.countMax(of: session) / 4
    }

    /// Whether publishers are refused while the session's queue is full.
    func rejectsWhenFull(_ session: Session) -> Bool {
        self.shard.configuration.rejectsWhenQueueFull && (session.state.expirySeconds > 0 || session.phase != .present)
    }

    /// Applies the `QueueFullPolicy` to a session whose queue is full.
    ///
    /// - Returns: whether the message may be queued now.
    func makeRoom(for size: Int, in session: Session) -> Bool {
        switch self.shard.configuration.queueFullPolicy {
        case .dropNewest: break
        case .dropOldest:
            session.occasional.displacement = (
                session.occasional.displacement.count + 1, session.occasional.displacement.bytes + size
            )
            self.dropOldest(of: session) { !self.hasRoom(for: size, in: session) }
            self.shard.tails.read(of: session)
            // If the oldest messages are only in storage, they are dropped later, when they are read.
            if session.state.queue.tail.count > 0 || session.occasional.displacement == (0, 0) { return true }
            session.occasional.displacement = (0, 0)
        case .disconnect:
            // Do not disconnect the client while memory is short, because the shortage may have lowered its limit.
            if self.shard.limits.memoryLevel == 0 { session.connection?.markForDisconnect() }
        }
        // A message that the client receives immediately holds memory only briefly.
        if self.shard.limits.memoryLevel > 0, session.state.queue.waitingCount == 0,
            session.connection?.acceptsMessages == true
        {
            return true
        }
        self.noteDroppedFromQueue(of: session)
        return false
    }

    /// Drops the messages that newer ones have displaced, after a part of the tail was read into memory.
    func trim(_ session: Session) {
        if let queue = BridgeQueue(session, shard: self.shard) { return queue.trim() }
        self.dropOldest(of: session) {
            let (count, bytes): (Int, Int) = session.countedQueue
            return count > self.countMax(of: session) || bytes > self.bytesMax(of: session)
        }
    }

    /// Drops the oldest messages while the queue is full. Only as many messages and bytes are dropped as new messages
    /// have added, so lowering a limit does not shorten the queue.
    private func dropOldest(of session: Session, while isFull: () -> Bool) {
        while session.occasional.displacement != (0, 0), isFull() {
            let before: Int = session.state.queue.byteCount
            guard session.state.queue.dropOldestWaiting() else { return }
            let freed: Int = before - session.state.queue.byteCount
            session.occasional.displacement = (
                max(0, session.occasional.displacement.count - 1), max(0, session.occasional.displacement.bytes - freed)
            )
            self.shard.journal.storeChanges(of: session)
            self.noteDroppedFromQueue(of: session)
        }
        session.occasional.displacement = (0, 0)
    }

    func noteDroppedFromQueue(of session: Session) {
        self.shard.statistics.droppedQueueFull += 1
        self.shard.drops.noteDropped(of: session, .queueFull)
        session.connection?.traffic.droppedMessages += 1
    }

    fileprivate func fillingQueue(of session: Session) -> FillingQueue? {
        guard session.state.queue.waitingCount > 0, session.state.expirySeconds > 0 else { return nil }
        var isFull = false
        if let queue = BridgeQueue(session, shard: self.shard) {
            // Dead letters have an alert of their own.
            guard !queue.bridge.holdsDeadLetters, session.state.queue.byteCount > queue.bytesMax / 2 else { return nil }
        } else {
            let (count, bytes): (Int, Int) = session.countedQueue
            guard count > self.countMax(of: session) / 2 || bytes > self.bytesMax(of: session) / 2 else { return nil }
            isFull = !self.hasRoom(for: 0, in: session)
        }
        return FillingQueue(
            clientID: session.clientID.text,
            isBridge: session.isBridge,
            messages: session.state.queue.waitingCount,
            isFull: isFull,
            isRejecting: isFull && self.rejectsWhenFull(session)
        )
    }
}

extension Broker {
    /// The ten most urgent of the queues that are more than half full.
    package func fillingQueues() async -> [FillingQueue] {
        var queues: [FillingQueue] = []
        for index in self.shards.indices {
            var next: Int? = 0
            while let first: Int = next {
                let part: (queues: [FillingQueue], next: Int?)? = await self.query(index) { shard in
                    var found: [FillingQueue] = []
                    let next: Int? = shard.walkSessions(from: first, stepsMax: 10_000) { session in
                        if let queue: FillingQueue = shard.queueLimits.fillingQueue(of: session) { found.append(queue) }
                        return 0
                    }
                    return (found, next)
                }
                queues += part?.queues ?? []
                next = part?.next
            }
        }
        return Array(queues.sorted { ($0.isFull ? 1 : 0, $0.messages) > ($1.isFull ? 1 : 0, $1.messages) }.prefix(10))
    }
}

extension Session {
    /// The part of the queue that counts towards its limits. A queue that may contain duplicates counts half, because
    /// duplicates are dropped only when they are due to be sent, and must not displace other messages until then.
    fileprivate var countedQueue: (count: Int, bytes: Int) {
        let credit: RetainedCredit = self.state.retainedCredit
        let copies: Int = self.state.ledger?.mayHaveDuplicates == true ? 2 : 1
        return (
            (self.state.queue.waitingCount - Int(credit.count)) / copies,
            (self.state.queue.byteCount - credit.bytes) / copies
        )
    }
}
