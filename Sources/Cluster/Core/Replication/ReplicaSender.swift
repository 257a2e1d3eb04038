import DequeModule
package import DunlinStorage
package import NIOCore

/// The primary's side of one replica: fills it, and then keeps it in sync with the storage. See `ReplicaSet`.
///
/// Batches are sent in the order in which the storage wrote them, and are kept until the replica node confirms them. To
/// fill the replica, pages of all tables are sent one at a time. Each is read and sent between two batches, so a page
/// cannot restore a row that was deleted after it was read. `ReplicaCursor` and `FillPace` size the pages.
///
/// A complete replica is then verified continuously. The primary sends the keys of one page per second, and pauses
/// after each pass through the tables. The replica node checks the same key range as of the same batch, and responds
/// only if it differs. A comparison that is lost with its connection is not retransmitted, because the next pass covers
/// it.
///
/// There is one sender for each generation. It does nothing more after it has given up.
package struct ReplicaSender: Sendable {
    package struct Limits: Hashable, Sendable {
        /// The storage must not write further batches while this many bytes are unconfirmed.
        package var bytesMax = 8 << 20
        /// Longer batches are sent in several frames.
        package var frameBytes = 256 << 10
        /// The frame size limit while a replica is being filled. Each frame is acknowledged, so a slow link does not
        /// appear unresponsive.
        package var fillFrameBytes: Int = 32 << 10
        /// The most rows in a page of the usual size.
        package var pageCountMax = 1_000
        /// How long the replica node may be unresponsive. The timeout must be below the 5 s for which publishers' nodes
        /// wait for an acknowledgement.
        package var responseTimeout = TimeAmount.seconds(2)
        /// How long a batch may stay unconfirmed if the replica node responds, but too slowly.
        package var lagMax = TimeAmount.seconds(4)
        /// Replaces `lagMax` while a replica is being filled and no client waits for it. Creating the replica's
        /// database takes about 20 disk syncs.
        package var fillLagMax: TimeAmount = .seconds(60)
        /// How long the first connection may take. No client waits for the replica yet.
        package var connectMax = TimeAmount.seconds(10)
        /// After this time without a batch, the replica node is sent a keep-alive.
        package var idleMax = TimeAmount.seconds(1)
        /// The time between two pages that are compared.
        package var comparisonInterval = TimeAmount.seconds(1)
        /// The time between the last page of one pass and the first page of the next. Each page wakes several threads
        /// on both nodes, and a small database has so few pages that it would otherwise be compared constantly.
        package var comparisonPause: TimeAmount = .seconds(30)

        package init() {}
    }

    package enum Phase: Hashable, Sendable {
        /// Nothing has been sent yet, or the sender has given up.
        case none
        case filling
        /// The replica is complete, and acknowledgements to clients wait for it.
        case inSync
    }

    /// Why a replica was given up.
    package enum Ending: Hashable, Sendable {
        case refused(ReplicaRefusal)
        /// The replica lacks a batch that the primary no longer has.
        case missingBatch
        case unresponsive
        /// The member is gone, or another one has replaced it.
        case dismissed
    }

    package enum Instruction: Hashable, Sendable {
        case send(ReplicationMessage)
        /// Read this page from the storage, between two writes.
        case read(StorageRead)
        case givenUp(Ending)
    }

    private struct Unconfirmed: Sendable {
        var position: ReplicaPosition
        var message: ReplicationMessage
        var since: NIODeadline
        /// The memory that the entry takes. It includes a fixed overhead, because a batch without changes also takes
        /// memory.
        var bytes: Int { self.message.changes.readableBytes + 64 }
    }

    package let generation: UInt64
    package private(set) var phase = Phase.none
    /// The position that the replica node has confirmed.
    package private(set) var confirmed: ReplicaPosition
    /// The size of the batches and pages that are not confirmed yet.
    package private(set) var unconfirmedBytes = 0

    private let limits: Limits
    private var unconfirmed: Deque<Unconfirmed> = Deque()
    private var unconfirmedPeak: Int = 0
    /// The replica's position once everything is confirmed.
    private var last: ReplicaPosition
    private var cursor: ReplicaCursor
    private var pace: FillPace = FillPace()
    /// The next page to compare.
    private var compared: ReplicaCursor
    private var nextComparison: NIODeadline
    private var isReading = false
    /// The number of bytes written since the last page.
    private var writtenBytes = 0
    private var isConnected = false
    private var hasGivenUp = false
    /// Since when a response from the replica node has been outstanding; nil if none is.
    private var waitingSince: NIODeadline?
    private var lastSent: NIODeadline

    /// A member has been chosen as a replica node.
    ///
    /// - Parameters:
    ///   - generation: higher than all earlier ones.
    ///   - stored: the last batch that the storage has written.
    package init(generation: UInt64, stored: UInt64, limits: Limits = Limits(), now: NIODeadline) {
        self.generation = generation
        self.limits = limits
        self.cursor = ReplicaCursor(limitMax: limits.pageCountMax)
        self.compared = ReplicaCursor(ReplicaComparison.tables, limitMax: limits.pageCountMax)
        self.nextComparison = now + limits.comparisonInterval
        self.confirmed = ReplicaPosition(generation: generation, batch: 0, page: 0)
        self.last = ReplicaPosition(generation: generation, batch: stored, page: 0)
        self.waitingSince = now
        self.lastSent = now
    }

    /// Whether the storage must wait before it writes the next batch.
    package var isFull: Bool { self.unconfirmedBytes >= self.limits.bytesMax }

    // MARK: The storage

    /// The storage has written a batch. Batches are numbered without gaps.
    package mutating func onStored(batch: UInt64, changes: ByteBuffer, now: NIODeadline) -> [Instruction] {
        // The pages will contain everything that is written before the first of them is read.
        guard self.phase != .none else {
            self.last.batch = batch
            return []
        }
        guard batch == self.last.batch &+ 1 else { return self.giveUp(.missingBatch) }
        self.last.batch = batch
        self.writtenBytes += changes.readableBytes
        return self.send(ReplicationMessage(generation: self.generation, batch: batch, changes: changes), now)
    }

    /// A page has been read. It reflects all batches that were passed to `onStored` before.
    package mutating func onRead(_ page: ReplicaPage, now: NIODeadline) -> [Instruction] {
        guard self.isReading, !self.hasGivenUp else { return [] }
        if self.phase == .inSync { return self.compare(page, now) }
        self.cursor.onRead(page, written: self.writtenBytes, target: self.pace.pageBytes)
        self.writtenBytes = 0
        // Empty pages are skipped, except the first, which starts the replica, and the last, which completes it.
        if page.keys.isEmpty, self.last.page > 0, let next = self.cursor.next { return [.read(next)] }
        self.isReading = false
        let number = ReplicationMessage.Page(number: self.last.page + 1, isLast: self.cursor.next == nil)
        return self.send(page: number, page.changes, now)
    }

    private mutating func send(
        page: ReplicationMessage.Page,
        _ changes: ByteBuffer,
        _ now: NIODeadline
    ) -> [Instruction] {
        self.phase = .filling
        self.last.page = page.number
        let message = ReplicationMessage(
            generation: self.generation,
            batch: self.last.batch,
            page: page,
            changes: changes
        )
        return self.send(message, now)
    }

    private mutating func compare(_ page: ReplicaPage, _ now: NIODeadline) -> [Instruction] {
        self.isReading = false
        guard self.isConnected, let read = self.compared.next else { return [] }
        self.compared.onRead(page)
        if self.compared.next == nil {
            self.compared = ReplicaCursor(ReplicaComparison.tables, limitMax: self.limits.pageCountMax)
            self.nextComparison = now + self.limits.comparisonPause
        }
        let keys = (read.after.map { [$0] } ?? []) + page.keys
        let message = ReplicationMessage(
            generation: self.generation,
            batch: self.last.batch,
            comparison: .init(table: read.table, isFirst: read.after == nil, isLast: page.isLast),
            changes: ReplicatedChanges.encode(keys.lazy.map { .delete($0) })
        )
        return self.frames(of: message)
    }

    private mutating func send(_ message: ReplicationMessage, _ now: NIODeadline) -> [Instruction] {
        let entry = Unconfirmed(position: self.last, message: message, since: now)
        self.unconfirmed.append(entry)
        self.unconfirmedBytes += entry.bytes
        self.waitingSince = self.waitingSince ?? now
        // While the replica is being filled, a batch does not postpone the next keep-alive, because its confirmation
        // may have to wait until a page has been written.
        if self.phase == .inSync || message.page != nil { self.lastSent = now }
        return self.isConnected ? self.frames(of: message) : []
    }

    /// Splits a batch, page or comparison into frames.
    private func frames(of message: ReplicationMessage) -> [Instruction] {
        var frames: [Instruction] = []
        var remaining = message.changes
        var frameBytes: Int = self.limits.frameBytes
        if self.phase == .filling { frameBytes = min(frameBytes, self.limits.fillFrameBytes) }
        repeat {
            var part = message
            part.changes = remaining.readSlice(length: min(remaining.readableBytes, frameBytes)) ?? ByteBuffer()
            part.hasMore = remaining.readableBytes > 0
            frames.append(.send(part))
        } while remaining.readableBytes > 0
        return frames
    }

    // MARK: The replica node

    /// The replica node has responded. Its first response on a connection reports its position, and nothing is sent
    /// before that.
    ///
    /// - Throws: `sequence` if the replica node confirms something that was not sent.
    package mutating func onResponse(
        _ response: ReplicationResponse,
        now: NIODeadline
    ) throws(LinkError) -> [Instruction] {
        guard !self.hasGivenUp else { return [] }
        guard self.isConnected else { return self.onConnected(response, now) }
        switch response {
        case .none(let refusal): return self.giveUp(.refused(refusal))
        case .replicated(let position):
            // The response may still refer to an earlier generation.
            guard position.generation >= self.generation else { return [] }
            guard position <= self.last else {
                throw LinkError(.sequence, "the peer acknowledged a replication batch that was not sent")
            }
            self.confirm(position, now)
            self.waitingSince = self.unconfirmed.isEmpty ? nil : now
            return self.readNextPage()
        }
    }

    private mutating func onConnected(_ response: ReplicationResponse, _ now: NIODeadline) -> [Instruction] {
        self.isConnected = true
        if case .none(let refusal) = response, !refusal.canBeFilled { return self.giveUp(.refused(refusal)) }
        guard self.phase != .none else {
            self.waitingSince = nil
            return self.readNextPage()
        }
        var held = ReplicaPosition(generation: self.generation, batch: 0, page: 0)
        if case .replicated(let position) = response, position.generation == self.generation { held = position }
        guard held >= self.confirmed, held <= self.last else { return self.giveUp(.missingBatch) }
        // A new connection alone does not count as progress, so a connection that keeps breaking cannot make clients
        // wait longer.
        if held > self.confirmed { self.waitingSince = now }
        self.confirm(held, now)
        if self.unconfirmed.isEmpty { self.waitingSince = nil }
        self.lastSent = now
        return self.unconfirmed.flatMap { self.frames(of: $0.message) } + self.readNextPage()
    }

    private mutating func confirm(_ position: ReplicaPosition, _ now: NIODeadline) {
        while let first = self.unconfirmed.first, first.position <= position {
            _ = self.unconfirmed.popFirst(trackingPeak: &self.unconfirmedPeak)
            self.unconfirmedBytes -= first.bytes
            if first.message.page != nil { self.pace.onConfirmed(bytes: first.bytes, after: now - first.since) }
            if first.message.page?.isLast == true {
                self.phase = .inSync
                self.nextComparison = now + self.limits.comparisonInterval
            }
        }
        self.confirmed = max(self.confirmed, position)
    }

    /// Reads the next page once the previous one is confirmed.
    private mutating func readNextPage() -> [Instruction] {
        guard self.phase != .inSync, !self.isReading, self.confirmed.page == self.last.page, let next = self.cursor.next
        else { return [] }
        self.isReading = true
        return [.read(next)]
    }

    /// The connection is lost. Replication resumes if the next one is established in time.
    package mutating func onDisconnected(now: NIODeadline) {
        self.isConnected = false
        self.waitingSince = self.waitingSince ?? now
    }

    /// Checks the timeouts, and starts keep-alives and comparisons. Call this method a few times a second.
    package mutating func onTime(_ now: NIODeadline) -> [Instruction] {
        guard !self.hasGivenUp else { return [] }
        let timeout = self.phase == .none ? self.limits.connectMax : self.limits.responseTimeout
        if let since = self.waitingSince, now - since >= timeout { return self.giveUp(.unresponsive) }
        let isAwaited = self.phase == .inSync || self.isFull
        let lagMax: TimeAmount = isAwaited ? self.limits.lagMax : self.limits.fillLagMax
        if let first = self.unconfirmed.first, now - first.since >= lagMax { return self.giveUp(.unresponsive) }
        return self.sendKeepAliveIfIdle(now) + self.compareNext(now)
    }

    private mutating func sendKeepAliveIfIdle(_ now: NIODeadline) -> [Instruction] {
        // While the replica is being filled, send keep-alives even if a response is outstanding. A slow disk can delay
        // a page for many seconds, and the replica node must not count as unresponsive meanwhile.
        let isIdle = self.isConnected && (self.phase == .filling || self.phase == .inSync && self.waitingSince == nil)
        guard isIdle, now - self.lastSent >= self.limits.idleMax else { return [] }
        self.waitingSince = self.waitingSince ?? now
        self.lastSent = now
        // The replica node already has this batch, and responds with its position.
        return [.send(ReplicationMessage(generation: self.generation, batch: self.confirmed.batch))]
    }

    private mutating func compareNext(_ now: NIODeadline) -> [Instruction] {
        guard self.phase == .inSync, self.isConnected, !self.isReading,
            now >= self.nextComparison, let next = self.compared.next
        else { return [] }
        self.nextComparison = now + self.limits.comparisonInterval
        self.isReading = true
        return [.read(next)]
    }

    private mutating func giveUp(_ ending: Ending) -> [Instruction] {
        self.hasGivenUp = true
        self.phase = .none
        self.unconfirmed.removeAll()
        self.unconfirmedBytes = 0
        return [.givenUp(ending)]
    }

    var violatedInvariant: String? {
        var bytes: Int = 0
        var position: ReplicaPosition = self.confirmed
        if !self.unconfirmed.isEmpty {
            for entry in self.unconfirmed {
                if entry.position <= position { return "unconfirmed replication batches are out of order" }
                position = entry.position
                bytes += entry.bytes
            }
            if self.waitingSince == nil { return "an unconfirmed replication batch has no timeout" }
        }
        if self.phase != .none, position != self.last { return "a replication batch is neither kept nor confirmed" }
        return bytes == self.unconfirmedBytes ? nil : "unconfirmed replication bytes are miscounted"
    }
}
