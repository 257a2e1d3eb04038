import NIOCore
import NIOEmbedded
import Protocol

@testable import LocalBroker

/// One connection of the fuzzer. It models the connection's state from the bytes sent in both directions.
final class FuzzClient {
    /// A packet to which the broker must respond.
    enum Request: Hashable {
        case ping
        case ack(AckKind, UInt16)
        case subscribe(UInt16, count: Int)
        case unsubscribe(UInt16, count: Int)
    }

    /// The acknowledgement that the client owes for a QoS 1 or 2 message from the broker.
    enum Owed {
        case ack
        case received
        case complete

        /// The packet that completes this step.
        var kind: AckKind {
            switch self {
            case .ack: .pubAck
            case .received: .pubRec
            case .complete: .pubComp
            }
        }
    }

    let number: Int
    let name: String
    let channel: EmbeddedChannel
    let transport = FuzzTransport()
    let connection: Connection
    var tally = FuzzTally()
    /// A trace with one line per packet from the broker, recorded only if `isTelling` is set.
    var heard: [String] = []
    var isTelling = false
    /// The first rule that was broken.
    private(set) var brokenRule: String?

    private(set) var version = ProtocolVersion.v311
    private var connect: Connect?
    private(set) var isAccepted = false
    /// The broker has refused the client or sent DISCONNECT, so no further packet may follow.
    private var isOver = false
    /// The client has sent something that requires the broker to close the connection.
    private(set) var mustEnd = false
    private var wasEnded = false
    private var isResumed = false
    private(set) var owed: [UInt16: Owed] = [:]
    private var expected: [Request: Int] = [:]
    /// Identifiers acknowledged in this step before the client saw their messages. The broker may or may not have sent
    /// those messages yet.
    private var guessed: Set<UInt16> = []
    /// Identifiers for which the client sent PUBREC without having a message. Their PUBCOMP may follow at any time.
    private var receivedUnknown: Set<UInt16> = []
    /// The topic of each alias that the broker has given.
    private var aliases: [UInt16: String] = [:]
    private var order = FuzzOrder()
    /// Sent bytes that do not form a complete packet yet.
    private var incomplete: [UInt8] = []
    /// Bytes that wait because the broker is not reading.
    private var pending: [UInt8] = []
    private let packetSizeMax: Int

    init(
        number: Int,
        name: String,
        loop: EmbeddedEventLoop,
        connection: Connection,
        packetSizeMax: Int
    ) throws {
        self.number = number
        self.name = name
        self.channel = EmbeddedChannel(loop: loop)
        self.connection = connection
        self.packetSizeMax = packetSizeMax
        self.channel.connect(to: try SocketAddress(ipAddress: "127.0.0.1", port: 1883), promise: nil)
        try self.channel.pipeline.syncOperations.addHandlers([self.transport, connection])
    }

    /// Whether the broker still considers the connection open.
    var isOpen: Bool { self.connection.isOpen }
    var isOnline: Bool { self.isAccepted && self.isOpen && !self.mustEnd }

    private func breaks(_ rule: String) {
        if self.brokenRule == nil { self.brokenRule = "\(self.name): \(rule)" }
    }

    // MARK: Sending

    func send(_ bytes: [UInt8]) {
        self.pending += bytes
        self.deliver()
    }

    /// Passes the pending bytes to the broker if it is reading.
    func deliver() {
        guard !self.pending.isEmpty, self.channel.isActive, self.isRead else { return }
        let bytes = self.pending
        self.pending = []
        if self.isOpen { self.observe(sent: bytes) }
        self.channel.pipeline.syncOperations.fireChannelRead(NIOAny(ByteBuffer(bytes: bytes)))
        self.channel.pipeline.syncOperations.fireChannelReadComplete()
    }

    private var isRead: Bool {
        let option = self.channel.options.last { $0.option is ChannelOptions.Types.AutoReadOption }
        return option?.value as? Bool ?? true
    }

    func setWritable(_ isWritable: Bool) {
        guard self.channel.isActive else { return }
        self.channel.isWritable = isWritable
        self.channel.pipeline.syncOperations.fireChannelWritabilityChanged()
    }

    /// Simulates a lost network connection.
    func breakOff() {
        self.channel.close(promise: nil)
    }

    /// Works out the responses that the sent bytes require, packet by packet, until one must close the connection.
    private func observe(sent bytes: [UInt8]) {
        self.incomplete += bytes
        var at = 0
        self.incomplete.withUnsafeBytes { bytes in
            let span = bytes.bytes
            do throws(ProtocolError) {
                while !self.mustEnd,
                    let frame = try FrameScanner.next(in: span, from: at, maximumPacketSize: self.packetSizeMax)
                {
                    if self.connect == nil { self.version = Connect.version(frame, in: span) ?? .v311 }
                    self.observe(sent: try PacketDecoder.decode(frame, in: span, version: self.version))
                    at = frame.end
                }
            } catch {
                self.mustEnd = true
            }
        }
        self.incomplete.removeFirst(at)
    }

    private func observe(sent packet: Packet) {
        if case .connect(let connect) = packet, self.connect == nil {
            self.connect = connect
            return
        }
        guard self.connect != nil else {
            self.mustEnd = true
            return
        }
        switch packet {
        case .publish(let publish) where publish.qos == .atLeastOnce: self.expect(.ack(.pubAck, publish.packetID))
        case .publish(let publish) where publish.qos == .exactlyOnce: self.expect(.ack(.pubRec, publish.packetID))
        case .publish: break
        case .ack(let ack): self.observe(sent: ack)
        case .subscribe(let packet): self.expect(.subscribe(packet.packetID, count: packet.subscriptions.count))
        case .unsubscribe(let packet): self.expect(.unsubscribe(packet.packetID, count: packet.filters.count))
        case .pingReq: self.expect(.ping)
        // AUTH is an error, because the client connected without an authentication method.
        case .connect, .auth, .disconnect: self.mustEnd = true
        case .connAck, .subAck, .unsubAck, .pingResp: preconditionFailure("the decoder takes no packets of servers")
        }
    }

    private func observe(sent ack: Ack) {
        if self.owed[ack.packetID] == nil { self.guessed.insert(ack.packetID) }
        switch (ack.kind, self.owed[ack.packetID]) {
        case (.pubRel, _): self.expect(.ack(.pubComp, ack.packetID))
        case (.pubAck, .ack), (.pubComp, .complete): self.owed[ack.packetID] = nil
        case (.pubRec, .received) where ack.reason.isError: self.owed[ack.packetID] = nil
        case (.pubRec, .received):
            self.owed[ack.packetID] = .complete
            self.expect(.ack(.pubRel, ack.packetID))
        case (.pubRec, .complete):
            if !ack.reason.isError { self.expect(.ack(.pubRel, ack.packetID)) }
        case (.pubRec, nil):
            guard !ack.reason.isError else { break }
            self.receivedUnknown.insert(ack.packetID)
            self.expect(.ack(.pubRel, ack.packetID))
        case (.pubAck, nil), (.pubComp, nil): break
        case (.pubComp, _) where self.receivedUnknown.contains(ack.packetID): break
        // The acknowledgement has the wrong type.
        case (.pubAck, _), (.pubRec, _), (.pubComp, _): self.mustEnd = true
        }
    }

    private func expect(_ request: Request) {
        self.expected[request, default: 0] += 1
    }

    // MARK: Receiving

    /// Reads the bytes that the broker has written since the last call.
    func receive() {
        let bytes = self.transport.written
        guard !bytes.isEmpty else { return }
        self.transport.written = []
        if self.wasEnded { self.breaks("bytes after the end of the connection: \(bytes)") }
        bytes.withUnsafeBytes { raw in
            let span = raw.bytes
            var at = 0
            do throws(ProtocolError) {
                while let frame = try FrameScanner.next(in: span, from: at, maximumPacketSize: .max) {
                    let packet = try PacketDecoder.decode(frame, in: span, version: self.decodes(frame), from: .server)
                    self.observe(received: packet, size: frame.end - frame.start)
                    at = frame.end
                }
                if at < raw.count { self.breaks("a packet that is not whole, after \(at) of \(bytes)") }
            } catch {
                self.breaks("what it sent is no packet: \(error), in \(bytes)")
            }
        }
    }

    /// Returns the version with which to decode a frame. A client whose version is unknown or unsupported gets its
    /// CONNACK in the MQTT 3.1.1 format. [MQTT3-3.1.2-2]
    private func decodes(_ frame: Frame) -> ProtocolVersion {
        !self.isAccepted && frame.end - frame.bodyStart == 2 && self.version == .v5 ? .v311 : self.version
    }

    private func observe(received packet: Packet, size: Int) {
        if self.isTelling { self.heard.append("    \(self.name) gets \(Self.brief(packet))") }
        if self.isOver { self.breaks("\(packet.type) after the last packet [MQTT-3.14.4-1]") }
        if let limit = self.connect?.properties.maximumPacketSize, size > limit {
            self.breaks("\(packet.type) of \(size) bytes for a client that takes \(limit) [MQTT-3.1.2-24]")
        }
        if case .connAck(let response) = packet {
            self.observe(received: response)
            return
        }
        if !self.isAccepted { self.breaks("\(packet.type) before CONNACK [MQTT-3.2.0-1]") }
        self.tally.responses += 1
        switch packet {
        case .publish(let publish): self.observe(received: publish)
        case .ack(let ack): self.observe(received: ack)
        case .subAck(let packet): self.settle(.subscribe(packet.packetID, count: packet.reasons.count))
        case .unsubAck(let packet) where self.version == .v5:
            self.settle(.unsubscribe(packet.packetID, count: packet.reasons.count))
        case .unsubAck(let packet):
            let found = self.expected.keys.first {
                if case .unsubscribe(packet.packetID, _) = $0 { true } else { false }
            }
            self.settle(found ?? .unsubscribe(packet.packetID, count: 0))
        case .pingResp: self.settle(.ping)
        case .disconnect(let disconnect):
            if !disconnect.reason.isError { self.breaks("DISCONNECT of a server with \(disconnect.reason)") }
            self.isOver = true
        case .connAck, .connect, .subscribe, .unsubscribe, .pingReq, .auth:
            self.breaks("\(packet.type) was not to be sent")
        }
    }

    private static func brief(_ packet: Packet) -> String {
        switch packet {
        case .connAck(let response): "connAck \(response.reason), session \(response.sessionPresent)"
        case .publish(let it): "publish \(it.topic) QoS \(it.qos) id \(it.packetID)\(it.dup ? " again" : "")"
        case .ack(let ack): "\(ack.kind) \(ack.packetID) \(ack.reason)"
        case .disconnect(let disconnect): "disconnect \(disconnect.reason)"
        default: "\(packet.type)"
        }
    }

    private func observe(received response: ConnAck) {
        if self.isAccepted { self.breaks("a second CONNACK [MQTT-3.2.0-2]") }
        guard response.reason == .success else {
            self.isOver = true
            self.expected = [:]
            return
        }
        guard let connect else {
            self.breaks("CONNACK of success without CONNECT")
            return
        }
        if connect.cleanStart, response.sessionPresent { self.breaks("a session after a clean start [MQTT-3.2.2-2]") }
        if connect.version == .v5, connect.clientIdentifier.isEmpty, response.properties.assignedClientIdentifier == nil
        {
            self.breaks("no assigned client identifier [MQTT-3.2.2-16]")
        }
        self.isAccepted = true
        // MQTT 3.1 has no Session Present flag.
        self.isResumed = response.sessionPresent || (connect.version == .v31 && !connect.cleanStart)
        self.tally.connectionsAccepted += 1
        if response.sessionPresent { self.tally.sessionsResumed += 1 }
    }

    private func observe(received publish: Publish) {
        self.tally.messagesReceived += 1
        let topic = self.topic(of: publish)
        let compared = self.order.compared
        if !self.order.isValid(publish, topic) { self.breaks("a message on \(topic) is out of order [MQTT-4.6.0-5]") }
        self.tally.ordered += self.order.compared - compared
        guard publish.qos != .atMostOnce else { return }
        if publish.dup {
            self.tally.messagesResent += 1
            if !self.isResumed { self.breaks("DUP in a new session [MQTT-3.3.1-1]") }
        }
        if self.owed[publish.packetID] != nil {
            self.breaks("packet identifier \(publish.packetID) is in use [MQTT-2.2.1-4]")
        }
        if self.guessed.contains(publish.packetID) { return }
        self.owed[publish.packetID] = publish.qos == .atLeastOnce ? .ack : .received
        let window = Int(self.connect?.properties.receiveMaximum ?? 65_535)
        if self.owed.count > window { self.breaks("\(self.owed.count) messages in flight of \(window) [MQTT-3.3.4-9]") }
    }

    private func topic(of publish: Publish) -> String {
        guard let alias = publish.properties.topicAlias else { return publish.topic }
        let limit = self.connect?.properties.topicAliasMaximum ?? 0
        if alias > limit { self.breaks("topic alias \(alias) beyond \(limit) [MQTT-3.1.2-26]") }
        if !publish.topic.isEmpty { self.aliases[alias] = publish.topic }
        guard let topic = self.aliases[alias] else {
            self.breaks("topic alias \(alias) has no topic [MQTT-3.3.2-7]")
            return ""
        }
        return topic
    }

    private func observe(received ack: Ack) {
        if ack.kind == .pubRel, self.expected[.ack(.pubRel, ack.packetID)] == nil, self.isResumed {
            // This PUBREL releases a message that was received on an earlier connection. [MQTT-4.4.0-1]
            if self.owed[ack.packetID] != nil { self.breaks("PUBREL \(ack.packetID) again on one connection") }
            self.owed[ack.packetID] = .complete
            return
        }
        self.settle(.ack(ack.kind, ack.packetID))
    }

    private func settle(_ request: Request) {
        guard let count = self.expected[request] else {
            self.breaks("an answer to what was not asked: \(request)")
            return
        }
        self.expected[request] = count == 1 ? nil : count - 1
    }

    // MARK: After each step

    func check(backlogMax: Int) {
        self.receive()
        // While the broker is not reading, it may send a message and then match an earlier, unread acknowledgement to
        // it. While the client is not reading, the message that it has acknowledged may still be in the broker's
        // output. Guessed identifiers are therefore kept until both read again.
        if !self.connection.isStalled, self.connection.core.phase != .connecting, self.channel.isWritable {
            self.guessed = []
        }
        if self.connection.backlog > backlogMax { self.breaks("\(self.connection.backlog) bytes wait for it") }
        guard self.isOpen else {
            if self.connection.session != nil { self.breaks("a session at a connection that is closed") }
            if self.channel.isActive, !self.transport.isHalfClosed { self.breaks("closed, and its channel is open") }
            if !self.wasEnded, self.mustEnd || self.isOver { self.tally.refused += 1 }
            self.wasEnded = true
            return
        }
        if self.connection.isStalled { return }
        if self.mustEnd { self.breaks("it goes on after what must end it [MQTT-4.13.1-1]") }
        // An MQTT 3 client's message that the retained store has no room for must stay unacknowledged.
        let unanswered = self.expected.keys.filter { request in
            guard case .ack(let kind, let packetID) = request, kind == .pubAck || kind == .pubRec else { return true }
            return self.connection.version == .v5 || self.connection.delayed?.packetIDs.contains(packetID) != true
        }
        if self.isAccepted, self.channel.isWritable, !unanswered.isEmpty { self.breaks("no answer to \(unanswered)") }
    }
}
