import NIOCore
import Support

/// A client's traffic rates and dropped messages.
package struct ClientTraffic: Sendable, Equatable {
    /// Per-second rates since the previous sample, which is at least a second old, or since the client connected.
    package var receivedMessages = 0.0
    package var receivedBytes = 0.0
    package var sentBytes = 0.0
    /// The messages dropped for the client since it connected.
    package var droppedMessages: UInt64 = 0

    package init() {}
}

/// Counts a connection's traffic. Rates are computed only on request.
struct TrafficMeter {
    private struct Counts {
        var messages: UInt64 = 0
        var bytes: UInt64 = 0
        var sentBytes: UInt64 = 0
    }

    /// The counts and rates at the last sample.
    private final class Look {
        var counts = Counts()
        var at: NIODeadline
        var traffic = ClientTraffic()

        init(at: NIODeadline) {
            self.at = at
        }
    }

    /// The minimum time between samples. Requests may come in quick succession, and a rate needs a longer interval.
    private static let lookDistance = TimeAmount.seconds(1)

    private var messages: UInt64 = 0
    private var bytes: UInt64 = 0
    var droppedMessages: UInt64 = 0
    private var look: Look?
    private var dropLines = Allowance(in: .seconds(60))

    /// True at most once a minute.
    mutating func mayLogDrop(now: NIODeadline) -> Bool { self.dropLines.take(now) }

    /// Called once per read, not for each message.
    @inline(__always)
    mutating func onRead(bytes: Int, messages: UInt64) {
        self.bytes &+= UInt64(bytes)
        self.messages &+= messages
    }

    /// - Parameters:
    ///   - sentBytes: the total bytes sent to the client.
    ///   - begin: when it connected.
    mutating func traffic(sentBytes: UInt64, since begin: NIODeadline, now: NIODeadline) -> ClientTraffic {
        let look = self.look ?? Look(at: begin)
        let isFirst = self.look == nil
        self.look = look
        if isFirst || now - look.at >= Self.lookDistance {
            let seconds = max(0.001, Double((now - look.at).nanoseconds) / 1_000_000_000)
            look.traffic.receivedMessages = Double(self.messages &- look.counts.messages) / seconds
            look.traffic.receivedBytes = Double(self.bytes &- look.counts.bytes) / seconds
            look.traffic.sentBytes = Double(sentBytes &- look.counts.sentBytes) / seconds
            look.counts = Counts(messages: self.messages, bytes: self.bytes, sentBytes: sentBytes)
            look.at = now
        }
        look.traffic.droppedMessages = self.droppedMessages
        return look.traffic
    }
}
