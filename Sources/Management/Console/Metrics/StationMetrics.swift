import DunlinControl

/// The Prometheus metrics of the cluster's stations, which Prometheus cannot reach itself. Every node has all of them.
struct StationMetrics: Sendable {
    var items: [Station] = []

    var all: [Metric] { [self.state, self.queuedMessages, self.monthlyBytes] }

    private var state: Metric {
        var metric: Metric = Metric(.gauge, "dunlin_station_state", "1 for the current state of each station.", 0)
        metric.series = self.items.map { (station: Station) -> Metric.Series in
            let labels: [Metric.Label] = [
                Metric.Label(name: "station", value: station.name),
                Metric.Label(name: "state", value: station.state.rawValue),
            ]
            return Metric.Series(labels: labels, value: "1")
        }
        return metric
    }

    private var queuedMessages: Metric {
        let series: [(String, Int)] = self.items.compactMap { item in item.queuedMessages.map { (item.name, $0) } }
        let help: String = "The backlog that a station has last reported."
        return Metric(.gauge, "dunlin_station_queued_messages", help, by: "station", series)
    }

    private var monthlyBytes: Metric {
        let series: [(String, Int)] = self.items.compactMap { item in item.bytesPerMonth.map { (item.name, $0) } }
        let help: String = "The IP bytes in 30 days that a station has last estimated."
        return Metric(.gauge, "dunlin_station_monthly_bytes", help, by: "station", series)
    }
}
