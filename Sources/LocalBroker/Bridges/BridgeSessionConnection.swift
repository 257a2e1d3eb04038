package import NIOCore
package import Protocol
import Synchronization

/// A bridge's connection to its local session. It starts with CONNECT, like any other MQTT 5 connection.
///
/// Owned by the event loop that `Broker.bridgeEventLoop(for:)` returns.
package final class BridgeSessionConnection {
    /// The largest window. Merging two copies of a session assumes that no more messages than this were in flight.
    package static let windowMax: Int = 1_024

    /// The bridge's end of the connection. Closing it leaves the session offline.
    package let channel: any Channel
    let connection: Connection

    var shard: Shard { self.connection.shard }
    /// Nil before CONNACK and after the connection has closed.
    var session: Session? { self.connection.session }
    var queue: BridgeQueue? { self.session.flatMap { BridgeQueue($0, shard: self.shard) } }

    init(name: String, window: Int, handler: any ChannelHandler, shard: Shard) throws {
        guard !shard.isStopping else { throw ChannelError.ioOnClosedChannel }
        var settings: BrokerConfiguration.Listener = BrokerConfiguration.Listener(name: "bridge", host: "", port: 0)
        settings.aclFile = .off
        settings.passwordFile = .off
        let listener: ListenerContext = try ListenerContext(settings, of: shard.shared.configuration, bridgeName: name)
        let (bridgeEnd, brokerEnd) = InProcessChannel.pair(on: shard.eventLoop)
        self.channel = bridgeEnd
        self.connection = Connection(shard: shard, listener: listener)
        self.setWindow(window)
        try brokerEnd.pipeline.syncOperations.addHandler(self.connection)
        try bridgeEnd.pipeline.syncOperations.addHandler(handler)
        brokerEnd.activate()
        bridgeEnd.activate()
    }

    /// The node has started from a backup.
    package var isRestored: Bool { self.shard.shared.absence.isRestored.load(ordering: .relaxed) }

    /// The session's subscriptions, sorted by filter. Those that begin with `$bridge/` match no messages.
    package var subscriptions: [(filter: String, qos: QoS)] {
        var all: [(filter: String, qos: QoS)] = []
        for (filter, held) in self.session?.state.subscriptions ?? HeldSubscriptions()
        where !filter.bytes.starts(with: MissedRetained.prefix) && !filter.bytes.starts(with: SeenRetained.prefix) {
            all.append((String(decoding: filter.bytes, as: UTF8.self), QoS(rawValue: held.options.qos) ?? .atMostOnce))
        }
        return all.sorted { $0.filter < $1.filter }
    }

    /// Sets how many messages may be in flight. With 0 the link is parked: the broker only responds to packets.
    package func setWindow(_ window: Int) {
        let wasParked: Bool = self.connection.isParked
        self.connection.isParked = window <= 0
        self.connection.connect.window = min(max(0, window), Self.windowMax)
        guard let session = self.session else { return }
        session.window = self.connection.connect.window
        self.shard.beginTick()
        if wasParked { self.connection.sendOwedReleases() }
        if window <= 0 { self.abandonUnconfirmed() } else { self.shard.shared.noteServing() }
        self.connection.pump()
    }

    /// Forgets the identifiers of incoming QoS 2 messages, because the remote has lost its session and will reuse them.
    ///
    /// - Parameter done: called, possibly at once, when the removal is stored and replicated.
    package func clearReceipts(then done: @escaping () -> Void = {}) {
        guard let session = self.session else { return done() }
        session.state.failedPrimary = nil
        session.state.unconfirmed = PacketIDSet()
        guard session.state.received.count > 0 else { return done() }
        for packetID in session.state.received.all {
            _ = session.state.received.remove(packetID)
            self.shard.journal.forgetReceipt(packetID, of: session)
        }
        self.shard.journal.whenStored(session, done)
    }

    /// Encodes messages in flight again, for a bridge that retries them on the same connection.
    ///
    /// If any of the messages is no longer in flight, the link is closed, so that the bridge starts over.
    package func encodeInFlight(_ packetIDs: [UInt16]) -> ByteBuffer {
        if packetIDs.contains(where: { self.session?.state.queue.find($0) == nil }) { self.channel.close(promise: nil) }
        var packets: ByteBuffer = ByteBuffer()
        self.shard.beginTick()
        for packetID in packetIDs {
            self.withInFlight(packetID) { entry, message in
                let header: PublishHeader = PublishHeader(
                    version: .v5,
                    qos: entry.qos,
                    dup: true,
                    retain: entry.retain && self.queue?.isSuperseded(message) != true,
                    packetID: packetID,
                    messageExpiryInterval: message.remainingExpiry(nowMilliseconds: self.shard.nowMilliseconds)
                )
                header.encode(message, into: &packets)
            }
        }
        return packets
    }

    /// Calls `body` if the message is in flight. `body` must not modify this session's queue.
    func withInFlight(_ packetID: UInt16, _ body: (SessionQueue.Entry, MessageView) -> Void) {
        guard let session = self.session, let index = session.state.queue.find(packetID) else { return }
        let entry: SessionQueue.Entry = session.state.queue.entries[index]
        session.state.queue.withRecord(of: entry) { record in
            if let message: MessageView = MessageRecord.read(record) { body(entry, message) }
        }
    }
}

@available(*, unavailable)
extension BridgeSessionConnection: Sendable {}

extension Connection {
    /// Accepts the CONNECT of a bridge's connection, to which no authentication or limit applies.
    func acceptBridge(named name: String, _ connect: Connect) {
        self.inbound.packetSizeMax = FrameScanner.packetSizeMax
        self.connect.isBridge = true
        self.connect.requestedSessionExpiry = connect.properties.sessionExpiryInterval ?? 0
        self.connect.grantedSessionExpiry = .max
        let clientID: ClientID = ClientID(text: BridgeSession.prefix + name)
        self.shard.attach(self, Shard.SessionRequest(clientID: clientID, isCleanStart: false, expirySeconds: .max))
    }

    /// Handles a bridge's retained and oversized messages without disconnecting the bridge, as could happen to an
    /// ordinary client. After a disconnect, the remote broker would resend such a message forever.
    ///
    /// - Returns: false if the message was refused.
    func admitFromBridge(_ message: inout MessageView, _ packet: PublishedPacket) -> Bool {
        if !self.shard.shared.configuration.allowsRetained { message.retain = false }
        let size: Int = message.topic.count + message.properties.count + message.payload.count
        guard size > self.shard.shared.configuration.maximumPacketSize else { return true }
        self.refuse(packet, .implementationSpecificError, "the message is too large (setting: --max-packet-size)")
        return false
    }
}
