import Logging
import NIOCore
import Protocol
import Support

/// Performs the I/O for a `ClientSession`: it writes to the connection and passes messages to readers. Owned by the
/// client's event loop.
final class ClientShell {
    /// Reading pauses while this many messages await acknowledgement. With MQTT 5, Receive Maximum normally applies
    /// first.
    private static let incomingMessagesMax = 10_000

    let configuration: MQTTClientConfiguration
    let eventLoop: any EventLoop
    let mailbox: Mailbox
    var session: ClientSession
    var queue = ClientQueue()
    /// Keeps the queue on disk; nil for an in-memory queue.
    var store: QueueStore?
    /// Callbacks that wait for a store that is not open yet.
    var unstored: [@Sendable (Bool) -> Void] = []
    private var commands: [Mailbox.Command] = []
    var feeds: [Int: MessageFeed] = [:]
    /// The callbacks that wait for SUBACK, by reader.
    var subscribing: [Int: @Sendable (Result<Void, MQTTError>) -> Void] = [:]
    /// The receipts that wait for UNSUBACK, by caller.
    var unsubscribing: [Int: RequestReceipt] = [:]
    /// Receives the messages that match no active subscription.
    let unclaimed: MessageFeed
    var unclaimedMessages: [UnclaimedMessage] = []
    /// The client addresses of the other members of the server's cluster, keyed by listener name.
    var members: [String: String] = [:]
    var hasRequestedMembers = false
    let statistics: StatisticsBox
    private(set) var connection: ClientConnection?
    private var hasBeenConnected = false
    private let onConnectedChange: @Sendable (Bool) -> Void
    private(set) var isEnding = false
    /// Whether DISCONNECT asks the server to publish the will anyway.
    private(set) var publishesWill = false
    /// When the stopping client began to wait for its last acknowledgements.
    private var endingSince: NIODeadline?
    /// Interrupts the current connection, connection attempt or pause.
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

    // MARK: Requests from other threads

    /// Handles the requests in the mailbox.
    func onWake() {
        self.mailbox.take(into: &self.commands)
        guard !self.commands.isEmpty else { return }
        // Popping from the end moves each element instead of copying it.
        self.commands.reverse()
        while let command = self.commands.popLast() { self.execute(command) }
        self.work()
        // Requests posted meanwhile have not woken the loop, so check again.
        let shell = NIOLoopBound(self, eventLoop: self.eventLoop)
        self.eventLoop.execute { shell.value.onWake() }
    }

    private func execute(_ command: consuming Mailbox.Command) {
        switch consume command {
        case .send(let message): self.take([message])
        case .sendAll(let messages): self.take(messages)
        case .finish(let incoming, let reason, let completion):
            let isKnown = self.session.finish(incoming, reason: reason)
            if let completion { self.whenStored { completion(isKnown && $0) } }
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

    /// Sends the acknowledgements that are due and as many queued messages as the window allows.
    func work() {
        let (count, bytes) = (self.queue.count, self.queue.bytes)
        self.session.sendAcknowledgements()
        self.session.sendWaiting(from: &self.queue, .now())
        if self.queue.count != count {
            self.mailbox.onSent(count: count - self.queue.count, bytes: bytes - self.queue.bytes)
        }
        self.flush()
        self.reportUnsubscriptions()
        let isHeld = self.feeds.values.contains { $0.options.holdsConnection && $0.isHolding }
        self.connection?.setReading(!isHeld && self.session.incomingMessages.count < Self.incomingMessagesMax)
        self.statistics.update { statistics in
            statistics.messagesSent = self.session.sentCount
            statistics.messagesReceived = self.session.receivedCount
            statistics.messagesQueued = self.queue.count
            statistics.messagesInFlight = self.session.inFlight.count
        }
        if self.endingSince != nil, self.isIdle { self.sendDisconnect() }
    }

    /// Whether nothing is queued, in flight or waiting to be written.
    private var isIdle: Bool {
        self.queue.count == 0 && self.session.inFlight.isEmpty && self.session.output.readableBytes == 0
            && self.store?.isWriting != true
    }

    /// Takes the session's output, if the connection is writable.
    func takeOutput() -> ByteBuffer? {
        guard self.session.output.readableBytes > 0, let connection, connection.isWritable else { return nil }
        defer { self.session.output = ByteBuffer() }
        return self.session.output
    }

    /// Withdraws a message that has not been sent yet.
    func takeBack(_ receipt: any DeliveryReceipt) {
        self.dropWaiting(.cancelled) { $0.receipt === receipt }
        // A message that is already in flight is still delivered, but its caller stops waiting.
        receipt.settle(.failed(.cancelled))
    }

    private func dropWaiting(_ error: MQTTError, where shouldRemove: (OutgoingMessage) -> Bool) {
        guard self.queue.count > 0 else { return }
        let dropped = self.queue.removeAll(where: shouldRemove)
        guard !dropped.isEmpty else { return }
        self.mailbox.onSent(count: dropped.count, bytes: dropped.reduce(0) { $0 + $1.bytes })
        for message in dropped { message.receipt?.settle(.failed(error)) }
    }

    /// Called about once a second.
    func onTick(_ now: NIODeadline) {
        self.dropWaiting(MQTTError(.expired, "the message expired before it reached the server")) { message in
            message.deadline.map { $0 <= now } ?? false
        }
        self.expireUnclaimed(now)
        self.connection?.onTick(now)
        if let endingSince, now - endingSince > self.configuration.responseTimeout.settingTime {
            self.sendDisconnect()
        }
    }

    // MARK: The connection

    func onConnected(_ connection: ClientConnection, _ negotiated: NegotiatedSettings, hasSession: Bool) {
        self.connection = connection
        if self.hasBeenConnected {
            self.dropRedeliveredUnclaimed(hasSession: hasSession)
            for feed in [self.unclaimed] + self.feeds.values {
                feed.onConnected(hasSession: hasSession, first: self.session.incomingMessages.first)
            }
        }
        self.hasBeenConnected = true
        self.statistics.update { $0.connections += 1 }
        self.requestMembers(negotiated)
        self.session.onConnected(negotiated, hasSession: hasSession)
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

    /// Processes bytes from the server.
    ///
    /// - Returns: the number of bytes consumed, and the packets that the connection must handle itself.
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

    // MARK: Stopping

    /// - Parameter interrupt: interrupts the current activity. It is called when the client stops, or immediately if it
    ///   has already stopped.
    func setInterrupt(_ interrupt: @escaping () -> Void) {
        if self.isEnding, self.endingSince == nil { interrupt() } else { self.interrupt = interrupt }
    }

    /// Stops the client. If it is connected, it first sends the queued messages, and waits up to `responseTimeout` for
    /// their acknowledgements.
    func end(publishesWill: Bool = false) {
        guard !self.isEnding else { return }
        self.isEnding = true
        self.publishesWill = publishesWill
        self.endingSince = .now()
        if self.connection == nil { self.sendDisconnect() } else { self.work() }
    }

    private func sendDisconnect() {
        self.endingSince = nil
        self.interrupt?()
        self.interrupt = nil
    }

    /// Fails all pending operations after the last connection has ended.
    ///
    /// - Returns: a future that completes when the queue is stored, if it has a directory.
    func onEnded(_ result: Result<Void, MQTTError>) -> EventLoopFuture<Void> {
        self.interrupt = nil
        let error: MQTTError =
            switch result {
            case .success: .ended
            case .failure(let error): error
            }
        for command in self.mailbox.close() {
            switch command {
            case .send(let message): self.leave([message], error)
            case .sendAll(let messages): self.leave(messages, error)
            case .finish(_, _, let completion): completion?(false)
            case .call(let body): body(self)
            }
        }
        while let message = self.queue.next() { message.receipt?.settle(.failed(error)) }
        for message in self.session.inFlight.unsettled { message.receipt?.settle(.failed(error)) }
        for whenDone in self.subscribing.values { whenDone(.failure(error)) }
        self.subscribing = [:]
        self.reportUnsubscriptions()
        for receipt in self.unsubscribing.values { receipt.settle(.failure(error)) }
        self.unsubscribing = [:]
        for feed in [self.unclaimed] + self.feeds.values { feed.end(result) }
        return self.closeStore()
    }

    /// Fails messages that were posted too late. If the queue is on disk, it keeps them for the next process.
    private func leave(_ messages: [OutgoingMessage], _ error: MQTTError) {
        if self.store != nil { self.queue.append(contentsOf: messages) }
        for message in messages { message.receipt?.settle(.failed(error)) }
    }
}

@available(*, unavailable)
extension ClientShell: Sendable {}
