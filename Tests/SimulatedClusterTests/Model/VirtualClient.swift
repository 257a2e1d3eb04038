import NIOCore
import Protocol

@testable import LocalBroker

/// An MQTT client that remembers what a client must: unacknowledged messages, and the QoS 2 messages that it has
/// begun to receive.
final class VirtualClient {
    /// A message that this client has published, and whose acknowledgement is not complete.
    struct Outgoing {
        var message: Int
        var publish: Publish
        /// PUBREC has arrived.
        var isReceived = false
    }

    let index: Int
    let name: String
    let clientID: ClientID
    /// Whether the client's session outlives its connections.
    let isPersistent: Bool
    /// Whether the client connects without Clean Start even though its session is not persistent.
    var resumes = false
    /// Whether the next connection sets Clean Start even though the session is persistent.
    var startsClean = false
    /// If true, the next connection must not find a session.
    var expectsNewSession = false
    var sessionExpirySeconds: UInt32
    var neverReturns = false
    private(set) var isUnsubscribing = false
    /// Whether the client always returns to the node that has stored its session, however long that node is down.
    let waitsForItsNode: Bool
    /// The client does not reconnect before this time.
    var offlineUntil: UInt64 = 0
    /// Nil if the client has no will.
    var willDelaySeconds: UInt32?
    /// Whether the will is retained, and each connection begins with a retained birth message on the same topic.
    var reportsPresence = false
    var pubAckDelayMilliseconds: Double = 0
    var version = ProtocolVersion.v5
    private unowned let simulation: ClusterSimulation
    private let loop: VirtualLoop
    private var channel: VirtualChannel?
    /// Counts connections, so that events of earlier ones are ignored.
    private(set) var connection = 0
    private(set) var node: VirtualNode?
    private(set) var isOnline = false
    private var outgoing: [Outgoing] = []
    /// The payloads of received QoS 2 messages that await PUBREL, by packet identifier.
    private(set) var unreleased: [UInt16: ByteBuffer] = [:]
    /// The packet identifiers whose PUBREL arrived on this connection (`now`) or on an earlier one (`earlier`). A node
    /// may have missed the PUBCOMP for any of them.
    private var released: (now: Set<UInt16>, earlier: Set<UInt16>) = ([], [])
    /// The identifiers of QoS 2 messages that a node has sent to the client, or has stored while it was connected.
    var possiblySent: Set<UInt16> = []
    /// An identifier whose PUBREL arrived since the last message, although the client never received its PUBLISH.
    private var lastPrecaution: UInt16?
    /// The last payload on each topic in this session.
    private(set) var lastValues: [String: String] = [:]
    /// The payload that the latest message has replaced in `lastValues`.
    private(set) var previousValue: String?
    private var lastPacketID: UInt16 = 0
    private var subscribing: [UInt16: [Int]] = [:]
    /// The payloads of QoS 2 messages that a node has written to any of the client's sockets, even an abandoned one.
    var writtenPayloads: Set<String> = []

    init(index: Int, name: String? = nil, isPersistent: Bool, simulation: ClusterSimulation) {
        self.index = index
        self.name = name ?? "c\(index)"
        self.clientID = ClientID(text: self.name)
        self.isPersistent = isPersistent
        self.sessionExpirySeconds = simulation.pair == nil ? 3_600 : .max
        self.waitsForItsNode = simulation.chance(80)
        self.simulation = simulation
        self.loop = VirtualLoop(simulation.time)
    }

    var hasUnacknowledged: Bool { !self.outgoing.isEmpty }
    var unacknowledgedCount: Int { self.outgoing.count }

    /// MQTT 3 libraries usually allow 20 messages in flight.
    var canPublish: Bool { self.isOnline && self.outgoing.count < (self.version == .v5 ? 50 : 20) }

    func hasOneSeries(for packetID: UInt16) -> Bool {
        let since = self.simulation.ledger.lastUse(of: packetID, by: self.index)
        return self.simulation.ledger.hasOneSeriesOfIdentifiers(self.index, since: since)
    }

    // MARK: Connecting

    /// Connects to a node, even if the previous connection is still open.
    func connect(to node: VirtualNode, closingFirst: Bool) throws {
        let old = self.channel
        if closingFirst { self.closeSocket() }
        self.connection += 1
        self.isOnline = false
        self.channel = nil
        self.subscribing = [:]
        self.node = node
        let connection = self.connection
        self.simulation.onConnecting(self, to: node)
        let opened = self.simulation.network.connect(
            from: .client(self.index),
            address: try SocketAddress(ipAddress: "127.0.1.\(self.index + 1)", port: 1024 + connection),
            loop: self.loop,
            to: try node.clientAddress,
            timeout: .seconds(2)
        ) { channel in
            let handler = Handler(client: self, connection: connection)
            try channel.pipeline.syncOperations.addHandler(handler)
        }
        opened.assumeIsolated().whenComplete { result in
            // The old connection is closed after the new one is made, or stays open.
            if !closingFirst, connection % 2 == 0 { old?.close0(error: ChannelError.eof, mode: .all, promise: nil) }
            guard connection == self.connection else { return }
            switch result {
            case .success: break
            case .failure(let error):
                self.simulation.log("\(self.name) cannot connect to \(node.name): \(error)")
                self.simulation.onDisconnected(self)
            }
        }
        // The client gives up if CONNACK does not arrive in time.
        self.simulation.time.plan(inMilliseconds: 6_000) {
            guard connection == self.connection, !self.isOnline else { return }
            self.simulation.log("\(self.name) has no answer from \(node.name)")
            self.drop()
        }
    }

    /// Sends DISCONNECT, and leaves it to the node to close the connection.
    func sendDisconnect() {
        guard self.isOnline else { return }
        self.simulation.log("\(self.name) says goodbye")
        self.simulation.ledger.endWill(of: self.index, at: self.simulation.time.now, .leaving)
        self.isOnline = false
        self.send(.disconnect(Disconnect()))
    }

    /// Closes the connection without DISCONNECT.
    func drop() {
        self.simulation.ledger.endWill(of: self.index, at: self.simulation.time.now, .dropped)
        let wasConnected = self.channel != nil || self.node != nil
        self.closeSocket()
        self.connection += 1
        self.isOnline = false
        self.node = nil
        if wasConnected { self.simulation.onDisconnected(self) }
    }

    private func closeSocket() {
        guard let channel = self.channel else { return }
        self.channel = nil
        channel.close0(error: ChannelError.eof, mode: .all, promise: nil)
    }

    fileprivate func onActive(_ channel: VirtualChannel) {
        self.channel = channel
        let cleanStart = self.startsClean || (!self.isPersistent && !self.resumes)
        var connect = Connect(version: self.version, cleanStart: cleanStart, clientIdentifier: self.name)
        if self.isPersistent { connect.properties.sessionExpiryInterval = self.sessionExpirySeconds }
        if let delay = self.willDelaySeconds {
            let number = self.simulation.makeWill(of: self, delaySeconds: delay)
            var will = Will(
                topic: self.simulation.ledger.messages[number].topic,
                payload: Array("\(number)".utf8),
                qos: .exactlyOnce,
                retain: self.reportsPresence
            )
            will.properties.willDelayInterval = delay
            connect.will = will
        }
        self.send(.connect(connect))
    }

    fileprivate func onInactive() {
        guard self.node != nil else { return }
        // The node closes the connection when it has read DISCONNECT.
        if self.channel != nil { self.simulation.ledger.onDisconnectReceived(self.index, at: self.simulation.time.now) }
        self.simulation.ledger.endWill(of: self.index, at: self.simulation.time.now, .replaced)
        self.channel = nil
        self.isOnline = false
        self.node = nil
        self.connection += 1
        self.simulation.log("\(self.name) is disconnected")
        self.simulation.onDisconnected(self)
    }

    // MARK: Sending

    private func send(_ packet: Packet) {
        guard let channel = self.channel else { return }
        var buffer = ByteBuffer()
        do {
            try packet.encode(into: &buffer, version: self.version)
        } catch {
            return self.simulation.reportViolation("\(self.name) made what is no packet: \(error)")
        }
        channel.write0(NIOAny(buffer), promise: nil)
        channel.flush0()
    }

    private func nextPacketID() -> UInt16 {
        repeat {
            self.lastPacketID = self.lastPacketID == .max ? 1 : self.lastPacketID + 1
        } while self.outgoing
            .contains { $0.publish.packetID == self.lastPacketID } || self.subscribing[self.lastPacketID] != nil
        return self.lastPacketID
    }

    func publish(_ number: Int, topic: String, payload: String, qos: QoS, retain: Bool) {
        var publish = Publish(
            topic: topic,
            payload: ByteBuffer(string: payload),
            qos: qos,
            retain: retain,
            packetID: qos == .atMostOnce ? 0 : self.nextPacketID()
        )
        publish.properties.messageExpiryInterval = self.simulation.expiry(ofMessage: number)
        if qos != .atMostOnce { self.outgoing.append(Outgoing(message: number, publish: publish)) }
        self.send(.publish(publish))
    }

    /// - Parameter numbers: the numbers of the simulation's subscriptions, one for each filter.
    func subscribe(_ subscriptions: [(filter: String, qos: QoS)], numbers: [Int]) {
        let packetID = self.nextPacketID()
        self.subscribing[packetID] = numbers
        let wanted = subscriptions.map { Subscription(filter: $0.filter, maximumQoS: $0.qos) }
        self.send(.subscribe(Subscribe(packetID: packetID, subscriptions: wanted)))
    }

    func unsubscribe(from filter: String) {
        self.isUnsubscribing = true
        self.send(.unsubscribe(Unsubscribe(packetID: self.nextPacketID(), filters: [filter])))
    }

    // MARK: Receiving

    fileprivate func onPacket(_ packet: Packet) {
        switch packet {
        case .connAck(let response): self.onConnAck(response)
        case .publish(let publish): self.onPublish(publish)
        case .ack(let ack): self.onAck(ack)
        case .subAck(let response):
            guard let numbers = self.subscribing.removeValue(forKey: response.packetID) else {
                return self.simulation.reportViolation("\(self.name) did not ask for \(packet)")
            }
            guard response.reasons.allSatisfy({ !$0.isError }) else {
                return self.simulation.reportViolation("\(self.name) may not subscribe: \(response.reasons)")
            }
            self.simulation.onSubscribed(self, numbers)
        case .unsubAck: self.isUnsubscribing = false
        case .disconnect(let packet):
            self.simulation.log("\(self.name) is told goodbye: \(packet.reason)")
            // The client closes first, so this is not recorded as the node's reaction to the client's own DISCONNECT.
            self.closeSocket()
            self.onInactive()
        default: self.simulation.reportViolation("\(self.name) did not ask for \(packet)")
        }
    }

    private func onConnAck(_ response: ConnAck) {
        guard response.reason == .success else {
            self.simulation.log("\(self.name) is refused: \(response.reason)")
            return self.drop()
        }
        self.isOnline = true
        let lost = response.sessionPresent ? [] : self.outgoing.map(\.message)
        self.released = ([], self.released.earlier.union(self.released.now))
        if !response.sessionPresent {
            self.released.earlier.formUnion(self.unreleased.keys)
            self.lastValues = [:]
            self.unreleased = [:]
            self.outgoing = []
        }
        self.simulation.onConnected(self, isPresent: response.sessionPresent, forgotten: lost)
        self.startsClean = false
        self.expectsNewSession = false
        for item in self.outgoing {
            if item.isReceived {
                self.send(.ack(Ack(.pubRel, packetID: item.publish.packetID)))
            } else {
                var publish = item.publish
                publish.dup = true
                self.simulation.ledger.onResent(item.message, at: self.simulation.time.now)
                self.send(.publish(publish))
            }
        }
    }

    private func onPublish(_ publish: Publish) {
        let held =
            publish.qos == .exactlyOnce ? self.unreleased.updateValue(publish.payload, forKey: publish.packetID) : nil
        if publish.qos == .exactlyOnce { self.released.now.remove(publish.packetID) }
        if publish.qos == .exactlyOnce, self.lastPrecaution == publish.packetID {
            self.simulation.onSurplusRelease(self, "got PUBREL \(publish.packetID) just before its message")
        }
        self.lastPrecaution = nil
        if held == nil {
            self.previousValue = self.lastValues.updateValue(String(buffer: publish.payload), forKey: publish.topic)
            self.simulation.onReceived(self, publish)
        } else if held != publish.payload, self.hasOneSeries(for: publish.packetID) {
            self.simulation.reportViolation(
                "\(self.name) takes a new message for a repetition of identifier \(publish.packetID)"
            )
        }
        switch publish.qos {
        case .atMostOnce: break
        case .atLeastOnce: self.acknowledge(publish.packetID)
        case .exactlyOnce: self.send(.ack(Ack(.pubRec, packetID: publish.packetID)))
        }
    }

    private func acknowledge(_ packetID: UInt16) {
        guard self.pubAckDelayMilliseconds > 0 else { return self.sendPubAck(packetID) }
        let connection = self.connection
        self.simulation.time.plan(inMilliseconds: self.pubAckDelayMilliseconds) {
            if connection == self.connection, self.isOnline { self.sendPubAck(packetID) }
        }
    }

    private func sendPubAck(_ packetID: UInt16) {
        self.simulation.ledger.onPubAck(from: self.index, packetID: packetID, at: self.simulation.time.now)
        self.send(.ack(Ack(.pubAck, packetID: packetID)))
    }

    private func onAck(_ ack: Ack) {
        switch ack.kind {
        case .pubRel:
            if self.unreleased.removeValue(forKey: ack.packetID) != nil {
                self.simulation.ledger.onReleased(self.index, packetID: ack.packetID, at: self.simulation.time.now)
            } else if self.released.now.contains(ack.packetID)
                || !self.released.earlier.contains(ack.packetID) && !self.possiblySent.contains(ack.packetID)
            {
                self.simulation.onSurplusRelease(self, "did not ask for PUBREL \(ack.packetID)")
            } else if !self.released.earlier.contains(ack.packetID) {
                self.lastPrecaution = ack.packetID
            }
            self.released.now.insert(ack.packetID)
            self.send(.ack(Ack(.pubComp, packetID: ack.packetID)))
        case .pubAck, .pubRec:
            guard let index = self.outgoing.firstIndex(where: { $0.publish.packetID == ack.packetID }) else {
                return self.simulation.reportViolation("\(self.name) did not ask for \(ack)")
            }
            guard !ack.reason.isError else {
                return self.simulation.onRefused(self.outgoing.remove(at: index).message, ack.reason)
            }
            if !self.outgoing[index].isReceived { self.simulation.onAcknowledged(self.outgoing[index].message) }
            if ack.kind == .pubAck {
                self.outgoing.remove(at: index)
            } else {
                self.outgoing[index].isReceived = true
                self.send(.ack(Ack(.pubRel, packetID: ack.packetID)))
            }
        case .pubComp:
            guard self.outgoing.contains(where: { $0.publish.packetID == ack.packetID && $0.isReceived }) else {
                return self.simulation.reportViolation("\(self.name) did not ask for \(ack)")
            }
            self.outgoing.removeAll { $0.publish.packetID == ack.packetID }
        }
    }

    /// Reads packets off one connection.
    private final class Handler: ChannelInboundHandler {
        typealias InboundIn = ByteBuffer

        private let client: VirtualClient
        private let connection: Int
        private var bytes: [UInt8] = []

        init(client: VirtualClient, connection: Int) {
            self.client = client
            self.connection = connection
        }

        private var isPresent: Bool { self.client.connection == self.connection }

        func channelActive(context: ChannelHandlerContext) {
            guard self.isPresent, let channel = context.channel as? VirtualChannel else {
                return context.close(promise: nil)
            }
            self.client.onActive(channel)
        }

        func channelInactive(context: ChannelHandlerContext) {
            if self.isPresent { self.client.onInactive() }
        }

        func errorCaught(context: ChannelHandlerContext, error: any Error) {}

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            guard self.isPresent else { return }
            self.bytes += self.unwrapInboundIn(data).readableBytesView
            var packets: [Packet] = []
            var at = 0
            self.bytes.withUnsafeBytes { raw in
                let span = raw.bytes
                do throws(ProtocolError) {
                    while let frame = try FrameScanner.next(in: span, from: at, maximumPacketSize: .max) {
                        packets.append(
                            try PacketDecoder.decode(frame, in: span, version: self.client.version, from: .server)
                        )
                        at = frame.end
                    }
                } catch {
                    self.client.simulation.reportViolation("\(self.client.name) hears what is no packet: \(error)")
                }
            }
            self.bytes.removeFirst(at)
            for packet in packets where self.isPresent { self.client.onPacket(packet) }
        }
    }
}
