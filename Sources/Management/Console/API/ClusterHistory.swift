import DunlinControl
import LocalBroker

/// The combined histories of several nodes, as returned by `GET history`.
struct ClusterHistory: Encodable, Sendable {
    private enum CodingKeys: String, CodingKey {
        case intervalSeconds = "interval_seconds"
        case end, series, partial, totals, nodes
    }

    /// The name of the series of retained message counts. Every node has all retained messages, so this series is not
    /// summed.
    private static let replicated: String = "retained"

    let intervalSeconds: Int
    /// The end of the last point, in seconds since the Unix epoch.
    let end: Int
    private(set) var series: [String: [Double?]] = [:]
    /// The indices of the points to which only some nodes contributed.
    private(set) var partial: [Int] = []
    private(set) var totals: [String: Int] = [:]
    let nodes: [UnavailableNode]

    /// - Parameter nodeCount: how many nodes should contribute; nil for the sum of `responses` and `missing`.
    init(
        _ range: HistoryRange,
        end: Int,
        responses: [HistoryRequest.Response],
        missing: [UnavailableNode],
        nodeCount: Int? = nil
    ) {
        self.intervalSeconds = range.intervalSeconds
        self.end = end
        self.nodes = missing
        for response in responses {
            for (name, value) in response.totals {
                let total: Int = self.totals[name] ?? 0
                self.totals[name] = name == Self.replicated ? max(total, value) : total &+ value
            }
        }
        let names: [String] = StatusHistory.rateNames + StatusHistory.gaugeNames
        for index in 0..<range.pointCount {
            var points: [[Double]] = []
            for response in responses where index < response.points.count {
                let point: [Double] = response.points[index]
                if point.count == names.count + 1, point[names.count] > 0 { points.append(point) }
            }
            if !points.isEmpty, points.count < nodeCount ?? responses.count + missing.count {
                self.partial.append(index)
            }
            for (column, name) in names.enumerated() {
                self.series[name, default: []].append(Self.value(name, column, of: points))
            }
        }
    }

    private static func value(_ name: String, _ column: Int, of points: [[Double]]) -> Double? {
        guard !points.isEmpty else { return nil }
        var sum: Double = 0
        var highest: Double = 0
        var longest: Double = 0
        for point in points {
            let seconds: Double = point[point.count - 1]
            sum += point[column]
            highest = max(highest, point[column] / seconds)
            longest = max(longest, seconds)
        }
        // Adding up the nodes' averages would double-count clients that moved to a node that started during the
        // interval.
        let average: Double = name == Self.replicated ? highest : sum / longest
        let scale: Double = column < StatusHistory.rateNames.count ? 1000 : 1
        let rounded: Double = (average * scale).rounded() / scale
        return rounded.isFinite ? rounded : nil
    }
}
