package import DunlinClusterTypes
package import NIOCore

/// Splits content that is too long for one message.
extension MigrationMessage {
    /// Splits an encoded session into parts that fit into one message each.
    package static func parts(of bytes: ByteBuffer) -> [ByteBuffer] {
        var rest = bytes
        var parts: [ByteBuffer] = []
        while let part = rest.readSlice(length: min(rest.readableBytes, Self.partBytes)), part.readableBytes > 0 {
            parts.append(part)
        }
        return parts.isEmpty ? [bytes] : parts
    }

    /// Splits a list of sessions into `owned` messages of at most 1,000 sessions each.
    package static func owned(all sessions: [HeldSession]) -> [MigrationMessage] {
        stride(from: 0, to: sessions.count, by: 1_000).map {
            .owned(Array(sessions[$0..<min($0 + 1_000, sessions.count)]))
        }
    }

    static func migrated(all sessions: [OfferedSession]) -> [MigrationMessage] {
        stride(from: 0, to: sessions.count, by: 1_000).map {
            .migrated(Array(sessions[$0..<min($0 + 1_000, sessions.count)]))
        }
    }
}
