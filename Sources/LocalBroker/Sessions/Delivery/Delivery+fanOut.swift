import NIOCore
import Protocol

/// A message with so many receivers on this shard that it is delivered in turns. Otherwise all other clients would have
/// to wait, especially if memory must be allocated for receivers that do not read.
///
/// The publisher's next messages for the same receivers may be added to the same fan-out. Each receiver then gets all
/// of them at once, which is faster because a delivery mostly waits for the receiver's state to be loaded into the CPU
/// cache.
struct FanOut {
    /// Identifies the publisher, whose messages must stay in order and to which backpressure applies.
    struct Origin: Equatable {
        /// The shard that posted the message.
        var shard: Int
        /// The publisher's connection on that shard; 0 for a peer, a will or the broker itself.
        var connection: UInt64

        /// The value of `connection` for the embedding application's messages.
        static let application = UInt64.max
    }

    /// The maximum number and size of the messages in one fan-out. They bound a turn, which serves at least one
    /// receiver.
    static let countMax = 32
    static let bytesMax = 16 * 1024

    let origin: Origin
    private var records: RecordBuffer = RecordBuffer()
    private var places: [(offset: UInt64, length: Int)] = []
    let receivers: [CrossShardBuffer.Receiver]
    /// Lists that the receivers' `furtherIdentifiers` point into.
    let identifiers: [(identifier: UInt32, next: UInt32)]
    /// This fan-out's contribution to `Delivery.fanOutWork`.
    private(set) var work: Int = 0
    /// The node where the messages were published, and the number of the first one in the fan-out queue.
    let node: PeerSlot
    let number: UInt64
    /// The next receiver.
    var next = 0
    /// Called when all receivers have the messages.
    var afterwards: [() -> Void] = []

    init(
        origin: Origin,
        receivers: [CrossShardBuffer.Receiver],
        identifiers: [(identifier: UInt32, next: UInt32)],
        node: PeerSlot,
        number: UInt64
    ) {
        (self.origin, self.receivers, self.identifiers) = (origin, receivers, identifiers)
        (self.node, self.number) = (node, number)
    }

    /// The number and size of the messages.
    var count: Int { self.places.count }
    var byteCount: Int { self.records.count }

    mutating func append(_ message: MessageView, work: Int) {
        let offset: UInt64 = self.records.end
        self.places.append((offset, self.records.append(message, qos: message.qos, keepsOrigin: true)))
        self.work += work
    }

    /// The messages are valid only during the call.
    func withMessages(_ body: ([MessageView]) -> Void) {
        var messages: [MessageView] = []
        func collect() {
            guard messages.count < self.count else { return body(messages) }
            let (offset, length) = self.places[messages.count]
            self.records.withRecord(at: offset, length: length) { record in
                guard let message = MessageRecord.read(record) else {
                    preconditionFailure("a fan-out holds only records that this process wrote")
                }
                messages.append(message)
                collect()
            }
        }
        collect()
    }
}

/// Delivers messages with many receivers in turns.
///
/// These messages wait in one queue, so that messages on one topic stay in order, whoever sent them. Later messages of
/// the same publisher wait behind them. All other messages overtake them.
extension Delivery {
    /// The upper and lower limits on how many receivers get a message at once, which costs less than delivering in
    /// turns. The lower limit applies when memory must be allocated for each receiver: while some clients are not
    /// reading, and at QoS 1 and 2, where messages are kept until they are acknowledged.
    static let receiversAtOnceMax = 2048
    static let receiversAtOnceMin = 128

    /// The most receivers that currently get a QoS 0 message at once.
    var receiversAtOnceNow: Int {
        self.shard.now.seconds > self.lastStuckSecond + 1 ? Self.receiversAtOnceMax : Self.receiversAtOnceMin
    }

    /// Whether the current message has too many receivers, or must stay behind one that waits.
    @inline(__always)
    func mustQueue(_ qos: QoS, _ context: PublishContext) -> Bool {
        self.isForTurns(qos, self.matches.routeCount) || (!self.fanOuts.isEmpty && self.isBehind(context))
    }

    @inline(__always)
    func isForTurns(_ qos: QoS, _ receivers: Int) -> Bool {
        guard receivers > Self.receiversAtOnceMin else { return false }
        return qos != .atMostOnce || receivers > self.receiversAtOnceNow || !self.fanOuts.isEmpty
    }

    private func isBehind(_ context: PublishContext) -> Bool {
        let hasConnection: Bool = context.connection != 0 && context.connection != FanOut.Origin.application
        // A message without a known connection, such as a will, waits behind every fan-out. A will must follow its
        // client's last messages, which may have come from any connection.
        guard hasConnection || context.scope == .clients else { return true }
        return self.isBehind(FanOut.Origin(shard: self.shard.index, connection: context.connection))
    }

    func isBehind(_ origin: FanOut.Origin) -> Bool {
        self.fanOuts.contains { $0.origin == origin }
    }

    /// Queues the current message for the receivers in `receivers`. The turns begin at the end of the tick.
    func queue(_ message: MessageView, from origin: FanOut.Origin, _ context: inout PublishContext) {
        guard !self.receivers.isEmpty else { return }
        let size = MessageRecord.size(of: message, keepsOrigin: true)
        // A shared payload is not copied for each receiver. It counts once, which bounds the queue's memory.
        let sharedBytes: Int = message.sharedPayload?.count ?? 0
        let work: Int = self.receivers.count * (1 + (size - sharedBytes) / 1024) + sharedBytes / 256
        self.lastFanOut += 1
        if !self.mayJoinLastFanOut(size: size, from: origin, node: context.node) {
            self.fanOuts.append(
                FanOut(
                    origin: origin,
                    receivers: self.receivers,
                    identifiers: self.joinedIdentifiers,
                    node: context.node,
                    number: self.lastFanOut
                )
            )
        }
        self.fanOuts.modify(self.fanOuts.index(before: self.fanOuts.endIndex)) { $0.append(message, work: work) }
        self.beginJoining()
        self.fanOutWork += work
        self.shard.beginTick()
        if self.fanOutWork > 4 * Self.workMax {
            // Publishers such as peers cannot be slowed, so the queue needs a bound.
            self.deliverFanOuts(until: .distantFuture)
        } else if self.isFull {
            context.stall = .turn
        }
    }

    private func mayJoinLastFanOut(size: Int, from origin: FanOut.Origin, node: PeerSlot) -> Bool {
        guard let last = self.fanOuts.last, last.next == 0, last.afterwards.isEmpty, last.origin == origin,
            last.node == node, last.count < FanOut.countMax,
            last.byteCount + size <= FanOut.bytesMax, last.identifiers.isEmpty,
            self.joinedIdentifiers.isEmpty, last.receivers == self.receivers
        else { return false }
        // A hook's view of a message and its stored record are created once for all receivers, which requires
        // delivering one message at a time.
        guard self.hook == nil else { return false }
        return last.count > 1 || self.shared.storage == nil
            || last.receivers.allSatisfy { self.sessions[slot: $0.slot]?.state.storedNumber ?? 0 == 0 }
    }

    /// Whether publishers should wait.
    var isFull: Bool { self.fanOutWork > Self.workMax }

    /// Delivers waiting fan-outs until the deadline `end`, but always serves at least one receiver.
    func deliverFanOuts(until end: NIODeadline) {
        // A stopping shard calls this before it disconnects its clients.
        if self.shard.isStopping { self.closeInbox() }
        while var fanOut = self.fanOuts.popFirst() {
            var context = PublishContext(node: fanOut.node, fanOut: fanOut.number)
            self.resume(with: &fanOut, until: end, &context)
            let isDone = fanOut.next == fanOut.receivers.count
            if isDone { self.fanOutWork -= fanOut.work } else { self.fanOuts.prepend(fanOut) }
            if let reason = context.stall { self.stall(fanOut.origin, reason) }
            self.shard.flushes.flushOverdue()
            guard isDone else { return }
            for body in fanOut.afterwards { body() }
            if self.shard.eventLoop.now >= end { return }
        }
    }

    private func resume(with fanOut: inout FanOut, until end: NIODeadline, _ context: inout PublishContext) {
        var next: Int = fanOut.next
        defer { fanOut.next = next }
        fanOut.withMessages { messages in
            self.beginMessage()
            self.joinedIdentifiers = fanOut.identifiers
            repeat {
                let receiver = fanOut.receivers[next]
                if messages.count == 1 {
                    self.deliverJoined(messages[0], to: receiver, isShared: true, &context)
                } else {
                    self.deliver(messages, numberedFrom: fanOut.number, to: receiver, &context)
                }
                next += 1
            } while next < fanOut.receivers.count && (next % 4 != 0 || self.shard.eventLoop.now < end)
        }
    }

    private func deliver(
        _ messages: [MessageView],
        numberedFrom first: UInt64,
        to receiver: CrossShardBuffer.Receiver,
        _ context: inout PublishContext
    ) {
        guard let session = self.sessions[slot: receiver.slot] else { return }
        context.fanOut = first
        for message in messages {
            // The session may have become a stored one since the fan-out was queued.
            self.storedMessage = 0
            self.deliver(message, to: session, receiver: receiver, isShared: false, &context)
            context.fanOut += 1
        }
    }

    /// Slows down the publisher of a message.
    func stall(_ origin: FanOut.Origin, _ reason: StallReason) {
        guard origin.connection != 0 else { return }
        if origin.shard == self.shard.index { return self.stall(origin.connection, reason) }
        // The publisher's shard cannot see when this shard's queue gets shorter, so it cannot end a `.turn` stall.
        let reason = reason == .turn ? .slowConsumer : reason
        self.shared.mailboxes[origin.shard].post(.command { $0.delivery.stall(origin.connection, reason) })
    }

    private func stall(_ connection: UInt64, _ reason: StallReason) {
        if connection == FanOut.Origin.application {
            self.stallLocal(reason)
        } else {
            self.shard.connections[connection]?.stall(reason)
        }
    }

    /// Calls `body` as soon as everything published so far is delivered.
    func afterFanOuts(_ body: @escaping () -> Void) {
        guard !self.fanOuts.isEmpty else { return body() }
        let last = self.fanOuts.index(before: self.fanOuts.endIndex)
        self.fanOuts[last].afterwards.append(body)
    }
}
