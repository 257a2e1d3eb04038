import NIOCore
import Protocol
import Support

/// Identifies what an import has put into a session, so that a later import can tell what has changed.
///
/// For a client's session, the mark is the hash of the imported content, until the client resumes the session. For a
/// bridge's session, it is the hash of the last imported message. The mark is stored, but does not migrate.
enum ImportMark {
    static func of(_ session: ImportedSession) -> UInt64 {
        var hash: UInt64 = StableHash.hash("\(session.userName ?? "") \(session.receivedPacketIDs)")
        for subscription in session.subscriptions.flatMap(\.subscriptions) {
            hash &+= StableHash.hash("\(subscription.maximumQoS.rawValue) \(subscription.filter)")
        }
        return session.deliveries.reduce(hash) { StableHash.combine($0, Self.of($1)) } | 1
    }

    static func of(_ delivery: ImportedSession.Delivery) -> UInt64 {
        let head: String = "\(delivery.sourceID ?? 0) \(delivery.state.rawValue) \(delivery.message.topic)"
        // The pointer does not leave the closure.
        let payload: UInt64 = delivery.message.payload.withUnsafeReadableBytes { StableHash.hash($0) }
        return StableHash.combine(StableHash.hash(head), payload) | 1
    }
}

extension MessageID {
    private static let importTag: UInt64 = 0x6D6F_7371

    /// The start of a new stream of imported messages.
    static func makeImported() -> MessageID {
        MessageID(stream: UInt64.random(in: 1..<(1 << 29)) << 32 | Self.importTag, sequence: 0)
    }

    var isImported: Bool { self.stream & 0xFFFF_FFFF == Self.importTag }
}

extension MessageView {
    /// The publisher name under which imported retained messages are published.
    static let importer: String = "$import"
    /// The publisher recorded for imported messages. No client can have this ID, and no release applies an ACL to it.
    static let importSource: String = BridgeSession.prefix + Self.importer

    /// Whether a retained message comes from an import. It may be older than values that other brokers have.
    @inline(never)
    func isImportedValue() -> Bool {
        let publisher: UnsafeRawBufferPointer = RetainedPublisher.split(self.origin).publisher
        return !publisher.isEmpty && RetainedPublisher.names(publisher).clientID == Self.importSource
    }
}

extension RetainedEntry {
    var isImported: Bool { self.withRecord { MessageRecord.read($0)?.isImportedValue() == true } }
}
