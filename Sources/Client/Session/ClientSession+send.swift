import NIOCore
import Protocol

extension ClientSession {
    /// Sends as many messages as the window allows, beginning with retransmissions from earlier connections.
    mutating func sendWaiting(from queue: inout some OutgoingQueue, _ now: NIODeadline) {
        guard let negotiated else { return }
        if self.hasDeferredRequests { self.sendRequests() }
        while self.output.readableBytes < Self.outputBytesMax, self.inFlight.sentCount < negotiated.sendWindow {
            if let entry = self.inFlight.nextRepeated() {
                self.resend(entry, negotiated, &queue, now)
            } else if self.hasFreePacketID, let message = queue.next() {
                self.send(message, negotiated, &queue, now)
            } else {
                return
            }
        }
    }

    private mutating func send(
        _ message: OutgoingMessage,
        _ negotiated: NegotiatedSettings,
        _ queue: inout some OutgoingQueue,
        _ now: NIODeadline
    ) {
        let qos = min(message.message.qos, negotiated.maximumQoS)
        var packetID: UInt16 = 0
        if qos != .atMostOnce { packetID = self.inFlight.newPacketID { self.requests.contains($0) } }
        if let error = self.encode(message, qos, packetID, isRepeated: false, negotiated, now) {
            queue.dropped(message)
            message.receipt?.settle(.failed(error))
        } else if qos == .atMostOnce {
            queue.dropped(message)
            message.receipt?.settle(.delivered(.success, nil))
        } else {
            queue.willSend(message, packetID: packetID)
            self.inFlight.append(message, as: packetID)
        }
    }

    private mutating func resend(
        _ entry: InFlightMessages.Entry,
        _ negotiated: NegotiatedSettings,
        _ queue: inout some OutgoingQueue,
        _ now: NIODeadline
    ) {
        if entry.isReleased {
            ShortPackets.write(.pubRel, packetID: entry.packetID, version: negotiated.version, into: &self.output)
            return
        }
        let qos = min(entry.message.message.qos, negotiated.maximumQoS)
        guard let error = self.encode(entry.message, qos, entry.packetID, isRepeated: true, negotiated, now) else {
            // Record the send again, because a server that lost its session has forgotten its PUBREC.
            return queue.willSend(entry.message, packetID: entry.packetID)
        }
        // The server may already have the message, so a failure here does not mean that it was not delivered.
        if qos == .exactlyOnce, entry.isInSession {
            // Send PUBREL to free the identifier. Until then, a server that has the message would discard later
            // messages with this identifier as duplicates.
            self.inFlight.abandon(entry.packetID)?.settle(.failed(error))
            queue.released(packetID: entry.packetID)
            ShortPackets.write(.pubRel, packetID: entry.packetID, version: negotiated.version, into: &self.output)
        } else {
            self.inFlight.settle(entry.packetID)?.settle(.failed(error))
            queue.settled(packetID: entry.packetID)
        }
    }

    /// - Returns: the error if the message cannot be sent, or nil if it was written to `output`.
    private mutating func encode(
        _ outgoing: OutgoingMessage,
        _ qos: QoS,
        _ packetID: UInt16,
        isRepeated: Bool,
        _ negotiated: NegotiatedSettings,
        _ now: NIODeadline
    ) -> MQTTError? {
        // Read the message in place. Copying it, with its reference counting, took half of the time.
        let version = negotiated.version
        var header = PublishHeader(version: version, qos: qos, dup: isRepeated, retain: outgoing.message.retain)
        header.packetID = packetID
        if let deadline = outgoing.deadline {
            guard deadline > now else {
                return MQTTError(.expired, "the message for \(outgoing.message.topic) has expired")
            }
            // Round up, because an interval of 0 would mean that the message has expired.
            header.messageExpiryInterval = UInt32((deadline - now).nanoseconds / 1_000_000_000 + 1)
        }
        if outgoing.message.retain, !negotiated.canRetain {
            return MQTTError(
                .invalidRequest,
                "the server does not support retained messages",
                reason: .retainNotSupported
            )
        }
        var properties = ByteBuffer()
        if outgoing.message.hasProperties, version == .v5 {
            do throws(ProtocolError) {
                try outgoing.message.properties.encodeForwarded(into: &properties)
            } catch {
                return MQTTError(.invalidRequest, "the message for \(outgoing.message.topic) cannot be sent: \(error)")
            }
        }
        let length = header.encodedLength(
            topicLength: outgoing.message.topic.utf8.count,
            propertiesLength: properties.readableBytes,
            payloadLength: outgoing.message.payload.readableBytes
        )
        guard length <= negotiated.maximumPacketSize else {
            let text =
                """
                the message needs a packet of \(length) bytes, but the server's maximum is \
                \(negotiated.maximumPacketSize)
                """
            return MQTTError(.invalidRequest, text, reason: .packetTooLarge)
        }
        self.sentCount += 1
        let hasRoomForAlias: Bool = length + TopicAliases.overheadBytesMax <= negotiated.maximumPacketSize
        Self.withBytes(of: outgoing.message.topic) { topic in
            let alias = hasRoomForAlias ? self.aliases.alias(of: topic) : nil
            header.topicAlias = alias?.number ?? 0
            properties.withUnsafeReadableBytes { properties in
                outgoing.message.payload.withUnsafeReadableBytes { payload in
                    _ = header.encode(
                        topic: alias?.isKnown == true ? UnsafeRawBufferPointer(start: nil, count: 0) : topic,
                        properties: properties,
                        payload: payload,
                        into: &self.output
                    )
                }
            }
        }
        return nil
    }

    private static func withBytes(of text: String, _ body: (UnsafeRawBufferPointer) -> Void) {
        if text.utf8.withContiguousStorageIfAvailable({ body(UnsafeRawBufferPointer($0)) }) != nil { return }
        // A bridged string, as on macOS, may have no contiguous UTF-8.
        var copy = text
        copy.withUTF8 { body(UnsafeRawBufferPointer($0)) }
    }
}
