import Synchronization

/// How many file descriptors a listener must leave unused.
///
/// The process must never run out of descriptors: storage needs them, and libdispatch traps if it cannot open a file.
/// The more important listeners leave fewer, so a crowd of clients keeps out neither peers nor the operator.
///
/// NIO accepts a batch of connections without asking a handler first. A listener therefore claims the descriptors for
/// its next batch in advance, and the other listeners count them as used.
package enum DescriptorReserve: Sendable {
    /// MQTT listeners, with or without TLS and WebSocket.
    case clients
    case http
    /// Links and gossip.
    case peers
    case controlSocket

    /// The descriptors that all listeners have claimed.
    private static let claimed: Mutex<Int> = Mutex(0)

    /// The size of the reserve under an open file limit.
    func count(limit: Int) -> Int {
        let largest = min(128, limit / 5)
        return switch self {
        case .clients: largest
        case .http: largest / 2
        case .peers: largest / 4
        case .controlSocket: largest / 8
        }
    }

    /// Claims up to `wanted` descriptors, and returns how many it got. `release` must follow.
    func claim(upTo wanted: Int) -> Int {
        let reserve = self.count(limit: FileDescriptors.limit ?? .max)
        return Self.claimed.withLock { claimed in
            let count = max(0, FileDescriptors.unusedCount(upTo: reserve + claimed + wanted) - reserve - claimed)
            claimed += count
            return count
        }
    }

    /// Ends a claim, whether or not its descriptors were opened.
    func release(_ count: Int) { Self.claimed.withLock { $0 -= count } }
}
