import Logging
import NIOCore
import Protocol

/// Does what a client's session says: writes to the connection, gives messages to readers. Owned by the client's event loop.
final class ClientShell {
    /// How many messages may wait for their readers. An MQTT 5 server sends fewer by itself.
    private static let arrivalsMax = 10_000

    let configuration: MQTTClientConfiguration
    let eventLoop: any EventLoop
    let mailbox: Mailbox
    var session: ClientSession
    var queue = ClientQueue()
    /// Keeps the queue on disk; nil in memory only.
    var store: QueueStore?
    /// Who waits for a store that is not open yet.
    var unstored: [@Sendable (Bool) -> Void] = []
    private var wishes: [Mailbox.Wish] = []
    var feeds: [Int: MessageFeed] = [:]
    /// Who waits for the answers to a reader's filters.
    var subscribing: [Int: @Sendable (Result<Void, MQTTError>) -> Void] = [:]
    /// Gets what nobody here has subscribed to.
    let unclaimed: MessageFeed
    /// Messages without a reader.
    var strays: [Stray] = []
    /// Where other members of the server's cluster serve clients, by the names of their listeners.
    var members: [String: String] = [:]
    var hasAskedForMembers = false
    let statistics: StatisticsBox
    private(set) var connection: ClientConnection?
    private var hasBeenConnected = false
    private let onConnectedChange: @Sendable (Bool) -> Void
    private(set) var isEnding = false
    /// Whether the will is published at the end all the same.
    private(set) var publishesWill = false
    /// Since when the client waits for its last messages to be taken.
    private var endingSince: NIODeadline?
    /// Ends what the client is doing: a connection, an attempt to make one, or a pause.
    private var interrupt: (() -> Void)?

    init(
        _ configuration: MQTTClientConfiguration,
        _ mailbox: Mailbox,
        _ statistics: StatisticsBox,
        unclaimed: MessageFeed,
        on eventLoop: any EventLoop,
        onConnectedChange: @escaping @Sendable (Bool) -> Void
    ) {
        self.configuration = configuration
        self.mailbox = mailbox
        self.statistics = statistics
        self.unclaimed = unclaimed
        self.eventLoop = eventLoop
        self.onConnectedChange = onConnectedChange
        self.session = ClientSession(filtersPerPacket: configuration.filtersPerPacket)
    }

    // MARK: Wishes

    /// Looks what other threads want.
    func onWake() {
        self.mailbox.take(into: &self.wishes)
        guard !self.wishes.isEmpty else { return }
        // Taken from the end they are moved, not copied.
        self.wishes.reverse()
        while let wish = self.wishes.popLast() { self.carryOut(wish) }
        self.work()
        // What comes meanwhile does not wake the loop.
        let shell = NIOLoopBound(self, eventLoop: self.eventLoop)
        self.eventLoop.execute { shell.value.onWake() }
    }

    private func carryOut(_ wish: consuming Mailbox.Wish) {
        switch consume wish {
        case .send(let message): self.take([message])
        case .sendAll(let messages): self.take(messages)
        case .finish(let arrival, let reason, let answer):
            let isKnown = self.session.finish(arrival, reason: reason)
            if let answer { self.whenStored { answer(isKnown && $0) } }
        case .call(let body): body(self)
        }
    }

    private func take(_ messages: [OutgoingMessage]) {
        guard self.connection == nil, !self.configuration.queue.keepsQoS0 else {
            return self.queue.append(contentsOf: messages)
        }
        for message in messages {
            if message.message.qos == .atMostOnce {
                self.mailbox.onSent(count: 1, bytes: message.bytes)
                message.receipt?.settle(.failed(.notConnected))
            } else {
                self.queue.append(message)
            }
        }
    }

    /// Sends what can be sent.
    func work() {
        let (count, bytes) = (self.queue.count, self.queue.bytes)
        self.session.sendAnswers()
        self.session.sendWaiting(from: &self.queue, .now())
        if self.queue.count != count {
            self.mailbox.onSent(count: count - self.queue.count, bytes: bytes - self.queue.bytes)
        }
        self.flush()
        let isHeld = self.feeds.values.contains { $0.options.holdsConnection && $0.isHolding }
        self.connection?.setReading(!isHeld && self.session.arrivals.count < Self.arrivalsMax)
        self.statistics.update { statistics in
            statistics.messagesSent = self.session.sentCount
            statistics.messagesReceived = self.session.receivedCount
            statistics.messagesWaiting = self.queue.count
            statistics.messagesInFlight = self.session.inFlight.count
        }
        if self.endingSince != nil, self.isIdle { self.sayGoodbye() }
    }

    /// Whether nothing is left for the server.
    private var isIdle: Bool {
        self.queue.count == 0 && self.session.inFlight.isEmpty && self.session.output.readableBytes == 0
            && self.store?.isWriting != true
    }

    /// Takes what is to go out, if the connection has room for it.
    func takeOutput() -> ByteBuffer? {
        guard self.session.output.readableBytes > 0, let connection, connection.isWritable else { return nil }
        defer { self.session.output = ByteBuffer() }
        return self.session.output
    }

    /// Takes back a message that was not sent yet.
    func takeBack(_ receipt: any DeliveryReceipt) {
        self.dropWaiting(.cancelled) { $0.receipt === receipt }
        // It may be on its way: only the waiting ends then.
        receipt.settle(.failed(.cancelled))
    }

    private func dropWaiting(_ error: MQTTError, where isGone: (OutgoingMessage) -> Bool) {
        guard self.queue.count > 0 else { return }
        let dropped = self.queue.removeAll(where: isGone)
        guard !dropped.isEmpty else { return }
        self.mailbox.onSent(count: dropped.count, bytes: dropped.reduce(0) { $0 + $1.bytes })
        for message in dropped { message.receipt?.settle(.failed(error)) }
    }

    /// Called each second or so.
    func onTick(_ now: NIODeadline) {
        self.dropWaiting(MQTTError(.expired, "the message expired before it reached the server")) { message in
            message.deadline.map { $0 <= now } ?? false
        }
        self.endStrays(now)
        self.connection?.onTick(now)
        if let endingSince, now - endingSince > .seconds(Int64(self.configuration.responseSeconds)) {
            self.sayGoodbye()
        }
    }

    // MARK: The connection

    func onConnected(_ connection: ClientConnection, _ agreement: Agreement, hasSession: Bool) {
        self.connection = connection
        if self.hasBeenConnected {
            self.dropRepeatedStrays(hasSession: hasSession)
            for feed in [self.unclaimed] + self.feeds.values {
                feed.onConnected(hasSession: hasSession, first: self.session.arrivals.first)
            }
        }
        self.hasBeenConnected = true
        self.statistics.update { $0.connections += 1 }
        self.askForMembers(agreement)
        self.session.onConnected(agreement, hasSession: hasSession)
        self.onConnectedChange(true)
        self.work()
    }

    func onDisconnected() {
        guard self.connection != nil else { return }
        self.connection = nil
        self.session.onDisconnected()
        if !self.configuration.queue.keepsQoS0 {
            self.dropWaiting(.notConnected) { $0.message.qos == .atMostOnce }
        }
        self.onConnectedChange(false)
    }

    /// Reads what has come of the server.
    ///
    /// - Returns: how many bytes were read, and the packets that are not about messages.
    func read(_ buffer: ByteBuffer) throws(ProtocolError) -> (count: Int, others: [Packet]) {
        let count = try self.session.read(
            buffer.readableBytesSpan,
            from: 0,
            maximumPacketSize: self.configuration.maximumPacketSize,
            &self.queue
        )
        self.deliver()
        self.reportSubscriptions()
        self.work()
        defer { self.session.others = [] }
        return (count, self.session.others)
    }

    // MARK: The end

    /// - Parameter interrupt: ends what the client does now. Called when it is to end, at once if that is so already.
    func setInterrupt(_ interrupt: @escaping () -> Void) {
        if self.isEnding, self.endingSince == nil { interrupt() } else { self.interrupt = interrupt }
    }

    /// Ends the client. If there is a connection, what was published before is sent first, and the server's answers are awaited for
    /// as long as one of them may take.
    func end(publishesWill: Bool = false) {
        guard !self.isEnding else { return }
        self.isEnding = true
        self.publishesWill = publishesWill
        self.endingSince = .now()
        if self.connection == nil { self.sayGoodbye() } else { self.work() }
    }

    private func sayGoodbye() {
        self.endingSince = nil
        self.interrupt?()
        self.interrupt = nil
    }

    /// There will be no connection any more.
    ///
    /// - Returns: done when what waits is on disk, if it is kept there.
    func onEnded(_ result: Result<Void, MQTTError>) -> EventLoopFuture<Void> {
        self.interrupt = nil
        let error: MQTTError =
            switch result {
            case .success: .ended
            case .failure(let error): error
            }
        for wish in self.mailbox.close() {
            switch wish {
            case .send(let message): self.leave([message], error)
            case .sendAll(let messages): self.leave(messages, error)
            case .finish(_, _, let answer): answer?(false)
            case .call(let body): body(self)
            }
        }
        while let message = self.queue.next() { message.receipt?.settle(.failed(error)) }
        for message in self.session.inFlight.unsettled { message.receipt?.settle(.failed(error)) }
        for whenDone in self.subscribing.values { whenDone(.failure(error)) }
        self.subscribing = [:]
        for feed in [self.unclaimed] + self.feeds.values { feed.end(result) }
        return self.closeStore()
    }

    /// Nobody sends these any more, unless there is a queue on disk: then the next process does.
    private func leave(_ messages: [OutgoingMessage], _ error: MQTTError) {
        if self.store != nil { self.queue.append(contentsOf: messages) }
        for message in messages { message.receipt?.settle(.failed(error)) }
    }
}

@available(*, unavailable)
extension ClientShell: Sendable {}
