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
}

/// Counts a connection's traffic. Rates are computed only on request.
struct TrafficMeter {
    private struct Counts {
        var messages: UInt64 = 0
        var bytes: UInt64 = 0
        var sentBytes: UInt64 = 0
    }

    /// The counts and rates at the last sample.
    private final class Sample {
        var counts = Counts()
        var at: NIODeadline
        var traffic = ClientTraffic()

        init(at: NIODeadline) {
            self.at = at
        }
    }

    /// The minimum time between samples. Requests may come in quick succession, and a rate needs a longer interval.
    private static let sampleInterval = TimeAmount.seconds(1)

    private var messages: UInt64 = 0
    private var bytes: UInt64 = 0
    var droppedMessages: UInt64 = 0
    private var sample: Sample?
    private var dropLines = WindowedRateLimit(in: .seconds(60))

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
        let sample = self.sample ?? Sample(at: begin)
        let isFirst = self.sample == nil
        self.sample = sample
        if isFirst || now - sample.at >= Self.sampleInterval {
            let seconds = max(0.001, Double((now - sample.at).nanoseconds) / 1_000_000_000)
            sample.traffic.receivedMessages = Double(self.messages &- sample.counts.messages) / seconds
            sample.traffic.receivedBytes = Double(self.bytes &- sample.counts.bytes) / seconds
            sample.traffic.sentBytes = Double(sentBytes &- sample.counts.sentBytes) / seconds
            sample.counts = Counts(messages: self.messages, bytes: self.bytes, sentBytes: sentBytes)
            sample.at = now
        }
        sample.traffic.droppedMessages = self.droppedMessages
        return sample.traffic
    }
}
