package import LocalBroker

/// Requests one node's statistics over the last hour or day.
package struct HistoryRequest: ControlRequest {
    package static let command: String = "history"

    package struct Response: Codable, Sendable {
        /// The points, oldest first. A point is either empty, or holds the time integrals of the values of
        /// `StatusHistory` followed by the number of seconds recorded.
        package var points: [[Double]]
        /// The current values.
        package var totals: [String: Int]

        package init(points: [[Double]], totals: [String: Int]) {
            self.points = points
            self.totals = totals
        }

        /// Fills the points that the node lacks, as after a restart, with those that another node has recorded.
        package mutating func complete(with recorded: [[Double]]) {
            for index in self.points.indices where self.points[index].isEmpty && index < recorded.count {
                self.points[index] = recorded[index]
            }
        }
    }

    private var range: String
    /// How long ago the last point ended. It is relative, so that the nodes' clocks need not agree.
    private var ageSeconds: Double

    package init(_ range: HistoryRange, ageSeconds: Double) {
        self.range = range.rawValue
        self.ageSeconds = ageSeconds
    }

    package func respond(by broker: Broker) async throws -> Response {
        guard let range: HistoryRange = HistoryRange(rawValue: self.range) else {
            throw ControlFailure("range must be hour or day")
        }
        let (status, points) = try await broker.statusHistory(range, ageSeconds: self.ageSeconds)
        var totals: [String: Int] = ["sessions": status.clientsDisconnected]
        for (name, value) in zip(StatusHistory.gaugeNames, StatusHistory.gauges(of: status)) { totals[name] = value }
        return Response(points: points, totals: totals)
    }
}
