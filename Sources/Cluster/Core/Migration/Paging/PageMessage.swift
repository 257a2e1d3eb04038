package import NIOCore

/// The control messages that copy a session's queue in pages. Each refers to one claim.
package enum PageMessage: Hashable, Sendable {
    /// The response to a claim whose queue will be paged: the session without its messages, in parts.
    case head(epoch: UInt64, isLast: Bool, ByteBuffer)
    /// Requests one page. With `bytes` 0, it requests the subscriptions instead, which ends the paging.
    ///
    /// - Parameter safeThrough: the source may delete its messages up to this number.
    case pull(bytes: Int, safeThrough: UInt64)
    /// The response to one pull, in parts.
    ///
    /// - Parameter through: the source's number of the last message that has been sent.
    case page(through: UInt64, isLast: Bool, isCaughtUp: Bool, ByteBuffer)
    /// The receiver's claim waits behind a paged transfer of the same session.
    case progress
    /// The sender still wants the session, even if it has not pulled a page recently.
    case keepAlive

    /// The first byte of a page message. These values must not collide with those of `MigrationMessage.Kind`.
    enum Kind: UInt8 {
        case head = 32
        case pull = 33
        case page = 34
        case progress = 35
        case keepAlive = 36
    }

    /// The limit for the joined parts of a head or page. It exceeds the largest MQTT message.
    static let joinedBytesMax: Int = 512 << 20
    private static let pullBytesMax: UInt64 = 16 << 20

    var kind: Kind {
        switch self {
        case .head: .head
        case .pull: .pull
        case .page: .page
        case .progress: .progress
        case .keepAlive: .keepAlive
        }
    }

    /// Writes the fields that follow the kind and the claim number.
    func encode(into body: inout ByteBuffer) {
        switch self {
        case .head(let epoch, let isLast, let part):
            body.writeInteger(epoch)
            body.writeInteger(isLast ? 1 : 0 as UInt8)
            body.writeImmutableBuffer(part)
        case .pull(let bytes, let safeThrough):
            body.writeLinkInteger(UInt64(bytes))
            body.writeLinkInteger(safeThrough)
        case .page(let through, let isLast, let isCaughtUp, let part):
            let flags: UInt8 = (isLast ? 1 : 0) | (isCaughtUp ? 2 : 0)
            body.writeLinkInteger(through)
            body.writeInteger(flags)
            body.writeImmutableBuffer(part)
        case .progress, .keepAlive:
            break
        }
    }

    static func decode(_ kind: Kind, _ reader: inout BodyReader) throws(LinkError) -> PageMessage {
        switch kind {
        case .head:
            let epoch: UInt64 = try reader.integer(as: UInt64.self)
            let flags: UInt8 = try reader.integer(as: UInt8.self)
            guard flags <= 1 else { throw LinkError(.malformed, "reserved flags of a queue head are set") }
            return .head(epoch: epoch, isLast: flags == 1, reader.rest())
        case .pull:
            let bytes: UInt64 = try reader.linkInteger()
            guard bytes <= Self.pullBytesMax else { throw LinkError(.malformed, "requested queue page is too large") }
            return .pull(bytes: Int(bytes), safeThrough: try reader.linkInteger())
        case .page:
            let through: UInt64 = try reader.linkInteger()
            let flags: UInt8 = try reader.integer(as: UInt8.self)
            guard flags <= 3 else { throw LinkError(.malformed, "reserved flags of a queue page are set") }
            return .page(through: through, isLast: flags & 1 == 1, isCaughtUp: flags & 2 == 2, reader.rest())
        case .progress:
            return .progress
        case .keepAlive:
            return .keepAlive
        }
    }
}
