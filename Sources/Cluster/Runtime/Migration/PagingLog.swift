import DunlinClusterCore
import Logging
import NIOCore
import Support

/// Counts the pages of the transfers to and from this node, and logs the start and end of each.
///
/// Owned by the link loop.
struct PagingLog {
    enum Transfer: Hashable {
        case outgoing(ClaimKey)
        case incoming(UInt64)
    }

    private struct Entry {
        let metadata: Logger.Metadata
        let startedAt: NIODeadline
        var progressAt: NIODeadline
        var pages: Int = 0
        var bytes: Int = 0

        var isLarge: Bool { self.bytes >= PagingLog.largeBytes }
    }

    /// Smaller transfers are logged at debug level unless they fail, because a failover can involve thousands.
    private static let largeBytes: Int = 4 << 20

    private let logger: Logger
    private var entries: [Transfer: Entry] = [:]
    /// When any page was last sent or received.
    private(set) var lastPageAt: NIODeadline?

    init(logger: Logger) {
        self.logger = logger
    }

    var isEmpty: Bool { self.entries.isEmpty }

    /// The bytes of the unfinished transfers to this node.
    var receivedBytes: Int {
        self.entries.reduce(0) { if case .incoming = $1.key { $0 + $1.value.bytes } else { $0 } }
    }

    mutating func onStart(_ transfer: Transfer, clientID: String, peer: String, now: NIODeadline) {
        var metadata: Logger.Metadata = ["client": "\(clientID.logged)", "peer": "\(peer.nodeDisplayName)"]
        switch transfer {
        case .outgoing: metadata["direction"] = .string("outgoing")
        case .incoming: metadata["direction"] = .string("incoming")
        }
        self.entries[transfer] = Entry(metadata: metadata, startedAt: now, progressAt: now)
        self.logger.debug("paged queue transfer started", metadata: metadata)
    }

    mutating func onPage(_ transfer: Transfer, bytes: Int, now: NIODeadline) {
        self.lastPageAt = now
        self.entries[transfer]?.progressAt = now
        self.entries[transfer]?.pages += 1
        self.entries[transfer]?.bytes += bytes
        guard let entry = self.entries[transfer] else { return }
        let hasBecomeLarge: Bool = entry.isLarge && entry.bytes - bytes < Self.largeBytes
        guard hasBecomeLarge || entry.pages.isMultiple(of: 100) else { return }
        let level: Logger.Level = hasBecomeLarge ? .info : .debug
        self.logger.log(level: level, "paged queue transfer in progress", metadata: Self.metadata(of: entry, now: now))
    }

    /// Has no effect if the session was not paged.
    ///
    /// - Parameter failure: the reason for a cancellation, or nil if the session has moved.
    mutating func onEnd(_ transfer: Transfer, failure: String? = nil, now: NIODeadline) {
        guard let entry = self.entries.removeValue(forKey: transfer) else { return }
        var metadata: Logger.Metadata = Self.metadata(of: entry, now: now)
        guard let failure else {
            let level: Logger.Level = entry.isLarge ? .info : .debug
            return self.logger.log(level: level, "paged queue transfer finished", metadata: metadata)
        }
        metadata["reason"] = .string(failure)
        metadata["idle_ms"] = Self.milliseconds(now - entry.progressAt)
        self.logger.notice("paged queue transfer cancelled", metadata: metadata)
    }

    private static func metadata(of entry: Entry, now: NIODeadline) -> Logger.Metadata {
        var metadata: Logger.Metadata = entry.metadata
        metadata["pages"] = .string(String(entry.pages))
        metadata["bytes"] = .string(String(entry.bytes))
        metadata["duration_ms"] = Self.milliseconds(now - entry.startedAt)
        return metadata
    }

    private static func milliseconds(_ time: TimeAmount) -> Logger.MetadataValue {
        .string(String(time.nanoseconds / 1_000_000))
    }
}
