import NIOCore
import Protocol

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

extension ClientSession {
    /// Reads what the server has sent.
    ///
    /// - Returns: the offset after the last complete packet.
    /// - Throws: the server's protocol violation. The connection must then be closed.
    mutating func read(
        _ bytes: RawSpan,
        from start: Int,
        maximumPacketSize: Int,
        _ queue: inout some OutgoingQueue
    ) throws(ProtocolError) -> Int {
        guard let version = self.negotiated?.version else { return start }
        var offset = start
        defer { self.payloads.distribute(to: &self.received.items) }
        while let frame = try FrameScanner.next(in: bytes, from: offset, maximumPacketSize: maximumPacketSize) {
            offset = frame.end
            switch frame.type {
            case .publish:
                try self.onPublish(
                    try PublishView(frame: frame, in: bytes, version: version, from: .server),
                    in: bytes
                )
            case .pubAck, .pubRec, .pubRel, .pubComp:
                let ack = try AckView(frame: frame, in: bytes, version: version, from: .server)
                let properties =
                    ack.properties.isEmpty ? Properties() : try Properties(validated: ack.properties, in: bytes)
                try self.onAcknowledgement(ack, properties, version, &queue)
            default:
                let packet = try PacketDecoder.decode(frame, in: bytes, version: version, from: .server)
                switch packet {
                case .subAck(let response):
                    guard self.requests.remove(response.packetID) != nil, self.subscriptions.onSubAck(response) else {
                        throw Self.unsolicited("SUBACK")
                    }
                case .unsubAck(let response):
                    guard self.requests.remove(response.packetID) != nil else { throw Self.unsolicited("UNSUBACK") }
                    self.subscriptions.unsubscriptions.onUnsubAck(response)
                default: self.others.append(packet)
                }
            }
        }
        return offset
    }

    private static func unsolicited(_ packet: String) -> ProtocolError {
        ProtocolError(reason: .protocolError, requirement: "MQTT 4.8", offset: 0, message: "unsolicited \(packet)")
    }

    private mutating func onAcknowledgement(
        _ ack: AckView,
        _ properties: Properties,
        _ version: ProtocolVersion,
        _ queue: inout some OutgoingQueue
    ) throws(ProtocolError) {
        if ack.kind == .pubRel {
            let isKnown = self.incomingMessages.release(packetID: ack.packetID)
            let reason: ReasonCode = isKnown ? .success : .packetIdentifierNotFound
            ShortPackets.write(
                .pubComp,
                packetID: ack.packetID,
                reason: reason,
                version: version,
                into: &self.output
            )
            return
        }
        guard self.inFlight.has(ack.packetID) else {
            // A duplicate acknowledgement, for example of a PUBREL that was sent on two connections.
            if ack.kind == .pubRec {
                ShortPackets.write(
                    .pubRel,
                    packetID: ack.packetID,
                    reason: .packetIdentifierNotFound,
                    version: version,
                    into: &self.output
                )
            }
            return
        }
        if ack.kind == .pubRec, !ack.reason.isError {
            queue.released(packetID: ack.packetID)
            self.inFlight.release(ack.packetID)
            ShortPackets.write(.pubRel, packetID: ack.packetID, version: version, into: &self.output)
            return
        }
        let receipt = self.inFlight.settle(ack.packetID)
        queue.settled(packetID: ack.packetID)
        // Packet Identifier Not Found in a PUBCOMP means that the server has already completed the exchange.
        let isRefused = ack.reason.isError && ack.kind != .pubComp
        receipt?.settle(
            isRefused ? .refused(ack.reason, properties) : .delivered(ack.reason, properties)
        )
    }

    private mutating func onPublish(_ view: PublishView, in bytes: RawSpan) throws(ProtocolError) {
        self.receivedCount += 1
        if self.addToLast(view, in: bytes) { return }
        let route = self.route(view.topic, in: bytes)
        var readers = route.readers
        var properties: Properties?
        if !view.properties.isEmpty, readers.count > 1 || !Self.isOnlyIdentifier(view.properties, in: bytes) {
            var all = try Properties(validated: view.properties, in: bytes)
            if readers.count > 1, !all.subscriptionIdentifiers.isEmpty {
                // The server may send a copy for each subscription that matches.
                let named = route.targets.filter { all.subscriptionIdentifiers.contains($0.identifier) }
                if !named.isEmpty { readers = SubscriptionTable.Route.readers(of: named) }
            }
            // Subscription identifiers are internal to the client.
            all.subscriptionIdentifiers = []
            properties = all
        }
        var incoming: IncomingMessage?
        if view.qos != .atMostOnce {
            // A message without subscribers goes to the reader of unclaimed messages.
            incoming = self.incomingMessages.add(packetID: view.packetID, qos: view.qos, readers: max(1, readers.count))
            if incoming == nil { return }
        }
        let payload = bytes.extracting(view.payload).withUnsafeBytes { self.keep($0) }
        var message = Message(route.topic, payload, qos: view.qos, retain: view.retain)
        if let properties { message.properties = properties }
        self.received.append(MessageFeed.Item(message: message, incoming: incoming), for: readers)
        self.received.followsLastRoute = readers.count == route.readers.count
    }

    /// The fast path for the most common high-rate traffic: a QoS 0 message without properties on the previous
    /// message's topic. It goes to the same readers.
    ///
    /// - Returns: false if the message does not qualify.
    private mutating func addToLast(_ view: PublishView, in bytes: RawSpan) -> Bool {
        guard view.qos == .atMostOnce, self.received.followsLastRoute, self.isLastTopic(view.topic, in: bytes),
            view.properties.isEmpty, let topic = self.lastRoute?.route.topic
        else { return false }
        let payload = bytes.extracting(view.payload).withUnsafeBytes { self.keep($0) }
        let message = Message(topic, payload, retain: view.retain)
        self.received.appendToLast(MessageFeed.Item(message: message, incoming: nil))
        return true
    }

    /// - Returns: a copy of a large payload. A small payload goes to the `PayloadPage`, and the result is an empty
    ///   placeholder that the page replaces later.
    private mutating func keep(_ payload: UnsafeRawBufferPointer) -> ByteBuffer {
        guard PayloadPage.takes(payload.count) else { return ByteBuffer(bytes: payload) }
        if !self.payloads.add(payload, of: self.received.items.count) {
            self.payloads.distribute(to: &self.received.items)
            _ = self.payloads.add(payload, of: self.received.items.count)
        }
        return Self.nothing
    }

    /// Whether there is one subscription identifier and nothing else, as in most messages of MQTT 5.
    private static func isOnlyIdentifier(_ properties: Range<Int>, in bytes: RawSpan) -> Bool {
        bytes.extracting(properties).withUnsafeBytes { bytes in
            // The property's identifier, then a Variable Byte Integer of one to four bytes.
            bytes.first == 0x0B && (2...5).contains(bytes.count)
                && bytes.dropFirst().dropLast().allSatisfy { $0 >= 0x80 }
        }
    }

    private func isLastTopic(_ topic: Range<Int>, in bytes: RawSpan) -> Bool {
        bytes.extracting(topic).withUnsafeBytes { bytes in
            guard let last = self.lastRoute?.topic, last.count == bytes.count, let start = bytes.baseAddress else {
                return false
            }
            return last.withUnsafeBytes { $0.baseAddress.map { memcmp($0, start, last.count) == 0 } ?? false }
        }
    }

    private mutating func route(_ topic: Range<Int>, in bytes: RawSpan) -> SubscriptionTable.Route {
        if self.isLastTopic(topic, in: bytes), let lastRoute { return lastRoute.route }
        self.received.followsLastRoute = false
        let bytes = bytes.extracting(topic).withUnsafeBytes { [UInt8]($0) }
        let route = self.subscriptions.route(bytes)
        self.lastRoute = (bytes, route)
        return route
    }

    /// Clears the cached route and sends any pending SUBSCRIBE and UNSUBSCRIBE packets. Must be called after a reader
    /// is added or removed.
    mutating func onReadersChanged() {
        self.lastRoute = nil
        self.sendRequests()
    }

    /// A reader has finished a message.
    ///
    /// - Returns: false if the message's connection has closed, so that the server will redeliver the message.
    @discardableResult
    mutating func finish(_ incoming: IncomingMessage, reason: ReasonCode = .success) -> Bool {
        self.incomingMessages.finish(incoming, reason: reason)
    }

    mutating func sendAcknowledgements() {
        guard let negotiated else { return }
        while let ack = self.incomingMessages.nextAcknowledgement() {
            ShortPackets.write(
                ack.kind,
                packetID: ack.packetID,
                reason: ack.reason,
                version: negotiated.version,
                into: &self.output
            )
        }
    }
}
