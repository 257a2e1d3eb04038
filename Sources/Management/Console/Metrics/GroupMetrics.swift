import DunlinControl

/// The Prometheus metrics of one node's share groups.
struct GroupMetrics: Sendable {
    var items: [GroupsRequest.Item] = []

    var all: [Metric] {
        var members: Metric = self.gauge(
            "members",
            "Members of a share group on this node.",
            \.connectedMembers,
            state: "connected"
        )
        members.series += self.gauge("members", members.help, \.offlineMembers, state: "offline").series
        return [
            members,
            self.gauge("queued_messages", "Messages of a share group that are queued on this node.", \.queuedMessages),
            self.gauge(
                "inflight_messages",
                "Messages of a share group in flight to this node's clients.",
                \.inFlightMessages
            ),
            self.gauge(
                "oldest_message_age_seconds",
                "Age of a share group's oldest queued message on this node.",
                \.oldestAgeSeconds
            ),
        ]
    }

    private func gauge(
        _ name: String,
        _ help: String,
        _ value: KeyPath<GroupsRequest.Item, Int>,
        state: String? = nil
    ) -> Metric {
        var metric = Metric(.gauge, "dunlin_share_group_\(name)", help, 0)
        metric.series = self.items.map { (item: GroupsRequest.Item) -> Metric.Series in
            var labels: [Metric.Label] = [
                Metric.Label(name: "group", value: item.group), Metric.Label(name: "filter", value: item.filter),
            ]
            if let state { labels.append(Metric.Label(name: "state", value: state)) }
            return Metric.Series(labels: labels, value: "\(item[keyPath: value])")
        }
        return metric
    }
}
