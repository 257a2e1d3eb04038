import NIOCore
import Support

/// How much a client sends and gets.
package struct ClientTraffic: Sendable, Equatable {
    /// Messages and bytes that came from the client, and bytes that it took: each second since the last look, which is at least
    /// a second ago, or since it connected.
    package var receivedMessages = 0.0
    package var receivedBytes = 0.0
    package var sentBytes = 0.0
    /// Messages that the client has not got since it connected.
    package var droppedMessages: UInt64 = 0

    package init() {}
}

/// Counts what a connection carries. Rates cost nothing until somebody looks.
struct TrafficMeter {
    private struct Counts {
        var messages: UInt64 = 0
        var bytes: UInt64 = 0
        var sentBytes: UInt64 = 0
    }

    /// What was there at the last look.
    private final class Look {
        var counts = Counts()
        var at: NIODeadline
        var traffic = ClientTraffic()

        init(at: NIODeadline) {
            self.at = at
        }
    }

    /// Many may look at a time, and a rate needs a while.
    private static let lookDistance = TimeAmount.seconds(1)

    private var messages: UInt64 = 0
    private var bytes: UInt64 = 0
    var droppedMessages: UInt64 = 0
    private var look: Look?
    private var dropLines = Allowance(in: .seconds(60))

    /// True at most once a minute.
    mutating func mayLogDrop(now: NIODeadline) -> Bool { self.dropLines.take(now) }

    /// Once a read, not for each message.
    @inline(__always)
    mutating func onRead(bytes: Int, messages: UInt64) {
        self.bytes &+= UInt64(bytes)
        self.messages &+= messages
    }

    /// - Parameters:
    ///   - sentBytes: all that the client has taken so far.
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
