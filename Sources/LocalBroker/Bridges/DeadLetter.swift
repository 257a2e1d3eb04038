import NIOCore
package import Protocol

/// A message that a bridge could not forward, as an operator sees it.
///
/// The time and the reason are stored in front of the message's own properties, as the user property
/// `dunlin-rejected` with the value `MILLISECONDS REASON`.
package struct DeadLetter: Sendable {
    private static let propertyStart: [UInt8] = [0x26, 0, 15] + "dunlin-rejected".utf8
    private static let textBytesMax: Int = 256

    /// Truncated to 256 bytes.
    package let topic: String
    package let payloadBytes: Int
    package let qos: QoS
    /// Milliseconds since the Unix epoch.
    package let time: UInt64
    package let reason: String

    init?(record: RecordView) {
        guard let message: MessageView = MessageRecord.read(record) else { return nil }
        let note: String = String(decoding: Self.split(message.properties).note, as: UTF8.self)
        self.topic = String(decoding: message.topic.prefix(Self.textBytesMax), as: UTF8.self)
        self.payloadBytes = message.payload.count
        self.qos = message.qos
        self.time = UInt64(note.prefix { $0 != " " }) ?? 0
        self.reason = String(note.drop { $0 != " " }.dropFirst())
    }

    static func properties(of message: MessageView, time: UInt64, reason: String) -> ByteBuffer {
        let note: [UInt8] = Array("\(time) \(reason)".utf8.prefix(Self.textBytesMax))
        var properties: ByteBuffer = ByteBuffer(bytes: Self.propertyStart)
        properties.writeInteger(UInt16(note.count))
        properties.writeBytes(note)
        properties.writeBytes(message.properties)
        return properties
    }

    /// Separates the `dunlin-rejected` value from the message's own properties. Both parts point into `properties`.
    static func split(
        _ properties: UnsafeRawBufferPointer
    ) -> (note: Slice<UnsafeRawBufferPointer>, own: UnsafeRawBufferPointer) {
        let start: Int = Self.propertyStart.count + 2
        guard properties.count >= start, properties.starts(with: Self.propertyStart) else {
            return (properties[..<0], properties)
        }
        let end: Int = min(properties.count, start + Int(properties[start - 2]) << 8 + Int(properties[start - 1]))
        return (properties[start..<end], UnsafeRawBufferPointer(rebasing: properties[end...]))
    }
}

extension Broker {
    /// The oldest dead letters of a bridge that this node stores.
    package func deadLetters(ofBridge name: String, limit: Int) async -> [DeadLetter] {
        let clientID: ClientID = Self.deadLetterID(name)
        guard limit > 0, let location = self.shared.directory.location(of: clientID) else { return [] }
        let letters: [DeadLetter]? = await self.shared.requests.request {
            (respond: @escaping @Sendable ([DeadLetter]) -> Void) in
            self.shared.mailboxes[location.shard].post(
                .command { shard in
                    guard let session: Session = shard.sessions.find(clientID, location) else { return respond([]) }
                    Self.readDeadLetters(of: session, on: shard, limit: limit, respond)
                }
            )
        }
        return letters ?? []
    }

    /// Discards the dead letters of a bridge that this node stores.
    package func purgeDeadLetters(ofBridge name: String) async {
        await self.deleteSession(Self.deadLetterID(name).text)
    }

    private static func deadLetterID(_ name: String) -> ClientID {
        ClientID(text: BridgeSession.prefix + name + BridgeSession.deadLetterSuffix)
    }

    private static func readDeadLetters(
        of session: Session,
        on shard: Shard,
        limit: Int,
        _ respond: @escaping @Sendable ([DeadLetter]) -> Void
    ) {
        var letters: [DeadLetter] = []
        session.state.queue.forEachWaiting { _, record in
            if letters.count < limit, let letter = DeadLetter(record: record) { letters.append(letter) }
        }
        guard letters.count < limit, session.state.queue.tail.count > 0 else { return respond(letters) }
        shard.journal.read(
            TailRead(
                session: session.state.storedNumber,
                after: session.state.queue.tail.after,
                countMax: limit - letters.count,
                bytesMax: 16 << 20,
                includesPostponed: true
            ) { [letters] page in
                // A dead letter copies what it needs from the record.
                respond(letters + page.compactMap { $0.withRecord { DeadLetter(record: $0) } })
            }
        )
    }
}
