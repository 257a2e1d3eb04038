import NIOCore
import Protocol
import Support

/// Describes each packet of a connection in libmosquitto's format. Owned by the client's event loop.
///
/// It decodes the byte streams separately, so a client without a trace does no extra work.
final class PacketTrace: ChannelDuplexHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer
    typealias OutboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private let version: ProtocolVersion
    private let output: @Sendable (String) -> Void
    private var clientID: String
    /// The start of an incomplete packet. The connection closes if the packet exceeds its size limit.
    private var received: ByteBuffer = ByteBuffer()
    private var topicsByAlias: [UInt16: String] = [:]

    init(_ connect: Connect, output: @escaping @Sendable (String) -> Void) {
        self.version = connect.version
        self.output = output
        self.clientID = connect.clientIdentifier.isEmpty ? "(null)" : connect.clientIdentifier
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.received.writeImmutableBuffer(self.unwrapInboundIn(data))
        let consumed: Int = self.traceAll(self.received, from: .server)
        self.received.moveReaderIndex(forwardBy: consumed)
        self.received.discardReadBytes()
        context.fireChannelRead(data)
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        // The client writes only complete packets.
        _ = self.traceAll(self.unwrapOutboundIn(data), from: .client)
        context.write(data, promise: promise)
    }

    /// - Returns: the number of bytes consumed.
    private func traceAll(_ bytes: ByteBuffer, from sender: Sender) -> Int {
        let span: RawSpan = bytes.readableBytesSpan
        var offset: Int = 0
        do {
            while let frame = try FrameScanner.next(
                in: span,
                from: offset,
                maximumPacketSize: FrameScanner.packetSizeMax
            ) {
                let packet: Packet = try PacketDecoder.decode(frame, in: span, version: self.version, from: sender)
                self.trace(packet, isSent: sender == .client)
                offset = frame.end
            }
            return offset
        } catch {
            // The connection reports an invalid packet and closes.
            return bytes.readableBytes
        }
    }

    private func trace(_ packet: Packet, isSent: Bool) {
        if case .connAck(let ack) = packet, let assigned = ack.properties.assignedClientIdentifier {
            self.clientID = assigned
        }
        let direction: String = isSent ? "sending" : "received"
        for text in self.lines(for: packet, isSent: isSent) {
            self.output("Client \(self.clientID.escaped) \(direction) \(text.escaped)")
        }
        if case .subAck(let ack) = packet {
            let codes: String = ack.reasons.map { String($0.rawValue) }.joined(separator: ", ")
            self.output("Subscribed (mid: \(ack.packetID)): \(codes)")
        }
    }

    private func lines(for packet: Packet, isSent: Bool) -> [String] {
        switch packet {
        case .connect: return ["CONNECT"]
        case .connAck(let ack):
            let code: UInt8 = self.version == .v5 ? ack.reason.rawValue : ack.reason.connectReturnCode
            return ["CONNACK (\(code))"]
        case .publish(let publish): return [self.describePublish(publish, isSent: isSent)]
        case .ack(let ack): return [Self.describeAck(ack, isSent: isSent)]
        case .subscribe(let request):
            return request.subscriptions.map { "SUBSCRIBE (Mid: \(request.packetID), \(Self.describeFilter($0)))" }
        case .subAck: return ["SUBACK"]
        case .unsubscribe(let request):
            return request.filters.map { "UNSUBSCRIBE (Mid: \(request.packetID), Topic: \($0))" }
        case .unsubAck: return ["UNSUBACK"]
        case .pingReq: return ["PINGREQ"]
        case .pingResp: return ["PINGRESP"]
        case .disconnect(let disconnect): return [isSent ? "DISCONNECT" : "DISCONNECT (\(disconnect.reason.rawValue))"]
        case .auth: return ["AUTH"]
        }
    }

    private func describePublish(_ publish: Publish, isSent: Bool) -> String {
        var topic: String = publish.topic
        if isSent, let alias = publish.properties.topicAlias {
            if topic.isEmpty { topic = self.topicsByAlias[alias] ?? "" } else { self.topicsByAlias[alias] = topic }
        }
        let flags: String = "d\(publish.dup ? 1 : 0), q\(publish.qos.rawValue), r\(publish.retain ? 1 : 0)"
        return "PUBLISH (\(flags), m\(publish.packetID), '\(topic)', ... (\(publish.payload.readableBytes) bytes))"
    }

    private static func describeAck(_ ack: Ack, isSent: Bool) -> String {
        let id: UInt16 = ack.packetID
        let code: UInt8 = ack.reason.rawValue
        switch ack.kind {
        case .pubAck: return isSent ? "PUBACK (m\(id), rc\(code))" : "PUBACK (Mid: \(id), RC:\(code))"
        case .pubRec: return isSent ? "PUBREC (m\(id), rc\(code))" : "PUBREC (Mid: \(id))"
        case .pubRel: return isSent ? "PUBREL (m\(id))" : "PUBREL (Mid: \(id))"
        case .pubComp: return isSent ? "PUBCOMP (m\(id))" : "PUBCOMP (Mid: \(id), RC:\(code))"
        }
    }

    private static func describeFilter(_ subscription: Subscription) -> String {
        var options: UInt8 = subscription.retainHandling.rawValue << 4
        if subscription.noLocal { options |= 0x04 }
        if subscription.retainAsPublished { options |= 0x08 }
        let digits: String = options.paddedHex()
        return "Topic: \(subscription.filter), QoS: \(subscription.maximumQoS.rawValue), Options: 0x\(digits)"
    }
}

@available(*, unavailable)
extension PacketTrace: Sendable {}
