package import LocalBroker
import Synchronization

/// Records the other nodes' statistics, so that charts keep the history of a node that has failed or restarted.
package final class PeerStatisticsRecorder: Sendable {
    private static let peersMax: Int = 256
    private static let retentionSeconds: Double = 86_400

    private let origin: ContinuousClock.Instant = .now
    private let histories: Mutex<[String: StatusHistory]> = Mutex([:])

    package init() {}

    private var now: Double { (ContinuousClock.now - self.origin) / Duration.seconds(1) }

    /// Fetches the latest sample of each peer.
    package func update(on status: StatusCollector) async {
        let samples = await status.queryPeers(SampleRequest()).responses
        let now: Double = self.now
        self.histories.withLock { histories in
            histories = histories.filter { now - ($0.value.previous?.time ?? 0) < Self.retentionSeconds }
            for (node, sample) in samples
            where sample.isValid && (histories[node] != nil || histories.count < Self.peersMax) {
                histories[node, default: StatusHistory()].record(
                    counters: sample.counters,
                    gauges: sample.gauges,
                    at: now - sample.ageSeconds
                )
            }
        }
    }

    /// The recorded points of each peer that has any, as in `HistoryRequest.Response`.
    package func points(_ range: HistoryRange, ageSeconds: Double) -> [String: [[Double]]] {
        let end: Double = self.now - ageSeconds
        return self.histories.withLock { $0 }.mapValues { $0.points(range, until: end) }.filter {
            $0.value.contains { !$0.isEmpty }
        }
    }
}

/// Asks for the latest sample of a node's `StatusHistory`.
package struct SampleRequest: ControlRequest {
    package static let command: String = "history-sample"

    package struct Response: Codable, Sendable {
        var ageSeconds: Double = 0
        /// Empty if there is no sample.
        var counters: [UInt64] = []
        var gauges: [Int] = []

        fileprivate var isValid: Bool {
            (0...60).contains(self.ageSeconds) && self.counters.count == StatusHistory.rateNames.count
                && self.gauges.count == StatusHistory.gaugeNames.count
        }
    }

    package func respond(by broker: Broker) -> Response {
        broker.latestSample.map { Response(ageSeconds: $0.ageSeconds, counters: $0.counters, gauges: $0.gauges) }
            ?? Response()
    }
}
