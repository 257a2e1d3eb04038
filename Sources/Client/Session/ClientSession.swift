import NIOCore
import Protocol

/// The client's side of one MQTT session, across connections: messages in flight, acknowledgements owed and
/// subscriptions.
///
/// This type uses no sockets, clocks or randomness. Its methods append bytes for the server to `output`, and messages
/// for readers to `received`.
struct ClientSession {
    /// Incoming messages in order, and their readers.
    struct Received {
        var items = MessageBatches()
        /// Runs of consecutive messages that have the same readers.
        var receivers: [(readers: [Int], count: Int)] = []
        /// Whether the last message went to all readers of `lastRoute`.
        var followsLastRoute = false

        var isEmpty: Bool { self.items.isEmpty }

        mutating func append(_ item: consuming MessageFeed.Item, for readers: [Int]) {
            self.items.append(item)
            if let last = self.receivers.indices.last, self.receivers[last].readers == readers {
                self.receivers[last].count += 1
            } else {
                self.receivers.append((readers, 1))
            }
        }

        /// Appends a message that has the same readers as the previous message.
        mutating func appendToLast(_ item: consuming MessageFeed.Item) {
            self.items.append(item)
            self.receivers[self.receivers.count - 1].count += 1
        }

        mutating func removeAll() {
            self.items.removeAll()
            self.followsLastRoute = false
            self.receivers.removeAll(keepingCapacity: true)
        }
    }

    /// Limits unwritten output, because messages that are not encoded yet can still expire or be withdrawn.
    static let outputBytesMax = 256 * 1024
    static let nothing = ByteBuffer()

    /// Bytes for the server, which are written at the end of the event loop's turn.
    var output = ByteBuffer()
    /// The messages to pass to readers, in order of arrival.
    var received = Received()
    var payloads = PayloadPage()
    /// Received packets that the connection handles: DISCONNECT and AUTH.
    var others: [Packet] = []
    /// Nil while there is no connection.
    var negotiated: NegotiatedSettings?
    var inFlight = InFlightMessages()
    var subscriptions = SubscriptionTable()
    var incomingMessages = IncomingMessages()
    var aliases = TopicAliases(maximum: 0)
    /// The packet identifiers of unacknowledged SUBSCRIBE and UNSUBSCRIBE packets.
    var requests: Set<UInt16> = []
    /// `sendRequests` ran out of packet identifiers, and must be called again.
    private(set) var hasDeferredRequests: Bool = false
    var lastRoute: (topic: [UInt8], route: SubscriptionTable.Route)?
    /// The numbers of messages sent, including retransmissions, and received.
    var sentCount: UInt64 = 0
    var receivedCount: UInt64 = 0
    let filtersPerPacket: Int

    init(filtersPerPacket: Int) {
        self.filtersPerPacket = filtersPerPacket
    }

    var hasFreePacketID: Bool { self.inFlight.unsettledCount + self.requests.count < Int(UInt16.max) }

    /// Restores the state that an earlier process stored. Must be called before the first connection.
    mutating func restore(_ contents: QueueContents) {
        self.inFlight.restore(contents.inFlight)
        self.incomingMessages.finished = FinishedIdentifiers(contents.finished, recordsChanges: true)
    }

    // MARK: Connections

    /// The server has accepted the client.
    mutating func onConnected(_ negotiated: NegotiatedSettings, hasSession: Bool) {
        self.negotiated = negotiated
        self.aliases = TopicAliases(maximum: negotiated.topicAliasMaximum)
        self.subscriptions.onConnected(hasSession: hasSession)
        if !hasSession {
            self.incomingMessages.onSessionLost()
            self.inFlight.onSessionLost()
        }
        self.sendRequests()
    }

    mutating func onDisconnected() {
        self.negotiated = nil
        self.output = ByteBuffer()
        self.others = []
        self.requests = []
        self.inFlight.onDisconnected()
        self.incomingMessages.onDisconnected()
    }

    // MARK: Requests

    /// Sends the pending UNSUBSCRIBE and SUBSCRIBE packets, as far as packet identifiers are free.
    mutating func sendRequests() {
        guard let negotiated else { return }
        while true {
            self.hasDeferredRequests = !self.hasFreePacketID
            if self.hasDeferredRequests { return }
            let packetID = self.inFlight.newPacketID { [requests] in requests.contains($0) }
            let packet: Packet
            if let ending = self.subscriptions.unsubscriptions.nextRequest(
                packetID: packetID,
                countMax: self.filtersPerPacket
            ) {
                packet = .unsubscribe(ending)
            } else if let request = self.subscriptions.nextRequest(
                packetID: packetID,
                negotiated: negotiated,
                countMax: self.filtersPerPacket
            ) {
                packet = .subscribe(request)
            } else {
                return
            }
            do throws(ProtocolError) {
                try packet.encode(into: &self.output, version: negotiated.version)
                self.requests.insert(packetID)
            } catch {
                // Not expected, because filters are validated before they reach the session.
                if case .subscribe(let request) = packet {
                    let reasons = request.subscriptions.map { _ in error.reason }
                    _ = self.subscriptions.onSubAck(SubAck(packetID: packetID, reasons: reasons))
                } else if case .unsubscribe(let request) = packet {
                    let reasons = request.filters.map { _ in error.reason }
                    self.subscriptions.unsubscriptions.onUnsubAck(UnsubAck(packetID: packetID, reasons: reasons))
                }
            }
        }
    }
}
