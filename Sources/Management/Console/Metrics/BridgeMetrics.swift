import DunlinControl

/// The Prometheus metrics of one node's bridges.
struct BridgeMetrics: Sendable {
    var items: [BridgesRequest.Item]

    var all: [Metric] {
        [self.connected, self.queuedMessages, self.deadLetters, self.messages, self.wireBytes, self.monthlyBytes]
    }

    /// Omits orphaned bridges and standbys without queued messages, so that 0 always means an outage. A Prometheus
    /// alert then need not aggregate over nodes. Aggregation would let one gateway hide the outage of another whose
    /// bridge has the same name.
    private var connected: Metric {
        let series: [(String, Int)] = self.items.compactMap { (item: BridgesRequest.Item) -> (String, Int)? in
            switch item.state {
            case .connected: (item.name, 1)
            case .connecting: (item.name, 0)
            case .standby: item.queuedMessages > 0 ? (item.name, 0) : nil
            case .orphaned: nil
            }
        }
        let help: String = "Whether a bridge is connected to its remote broker: 1 or 0."
        return Metric(.gauge, "dunlin_bridge_connected", help, by: "bridge", series)
    }

    private var queuedMessages: Metric {
        let series: [(String, Int)] = self.items.map { ($0.name, $0.queuedMessages) }
        let help: String = "Messages queued on this node for a bridge's remote broker."
        return Metric(.gauge, "dunlin_bridge_queued_messages", help, by: "bridge", series)
    }

    private var deadLetters: Metric {
        let series: [(String, Int)] = self.items.map { ($0.name, $0.deadLetters ?? 0) }
        let help: String = "Rejected messages of a bridge that this node keeps until they are retried or purged."
        return Metric(.gauge, "dunlin_bridge_dead_letters", help, by: "bridge", series)
    }

    private var wireBytes: Metric {
        let series: [(String, Int)] = self.items.map { ($0.name, $0.wireBytes ?? 0) }
        let help: String = "IP bytes that a bridge has sent and received on this node."
        return Metric(.counter, "dunlin_bridge_wire_bytes_total", help, by: "bridge", series)
    }

    private var monthlyBytes: Metric {
        let series: [(String, Int)] = self.items.compactMap { item in item.bytesPerMonth.map { (item.name, $0) } }
        let help: String = "What the recent IP bytes of a bridge that this node runs come to in 30 days."
        return Metric(.gauge, "dunlin_bridge_monthly_bytes", help, by: "bridge", series)
    }

    private var messages: Metric {
        let help: String = "Messages that a bridge has sent, received, rejected or dropped on this node."
        var metric: Metric = Metric(.counter, "dunlin_bridge_messages_total", help, 0)
        metric.series = self.items.flatMap { (item: BridgesRequest.Item) -> [Metric.Series] in
            let bridge: Metric.Label = Metric.Label(name: "bridge", value: item.name)
            let counts: [(result: String, count: UInt64)] = [
                ("sent", item.sent), ("received", item.received), ("rejected", item.rejected),
                ("dropped", item.dropped),
            ]
            return counts.map {
                Metric.Series(labels: [bridge, Metric.Label(name: "result", value: $0.result)], value: "\($0.count)")
            }
        }
        return metric
    }
}
