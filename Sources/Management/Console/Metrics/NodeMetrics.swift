import Cluster
import DunlinControl
import Gossip

/// A node's Prometheus metrics. `docs/reference/metrics.md` lists them, and a test compares the two.
struct NodeMetrics: Sendable {
    /// The maximum number of peers that have series of their own. The first peers in name order are chosen.
    static let peersMax = 64

    var status: StatusRequest.Response
    /// Nil for a node without links.
    var links: LinkTotals?
    /// Nil for a node without gossip.
    var gossip: GossipStatistics?
    var process: ProcessMetrics
    var isReady: Bool
    /// The longest scheduling delay of an event loop during this scrape.
    var loopDelaySeconds: Double
    /// The expiry time of each listener's certificate, in seconds since the Unix epoch.
    var certificateExpiry: [String: Int]
    /// The console's HTTP responses by status class.
    var responses: [String: Int]
    var alerts: [Alert]
    var groups = GroupMetrics()
    var stations: StationMetrics = StationMetrics()

    var text: String { self.all.map(\.text).joined() }

    var all: [Metric] {
        self.ofProcess + self.ofBroker + self.ofStorage + self.ofGossip + self.ofLinks + self.ofPeers + self.ofReplicas
            + self.ofBridges + self.groups.all + self.stations.all + self.ofAlerts
    }

    /// The alert counts. Every kind always has a series, so that its count can return to 0. Subjects are omitted,
    /// because clients choose them.
    private var ofAlerts: [Metric] {
        var metric: Metric = Metric(.gauge, "dunlin_alerts", "Active alerts that this node reports.", 0)
        metric.series = []
        for kind in Alert.Kind.allCases {
            for severity in Alert.Severity.allCases {
                let count: Int = self.alerts.count { $0.kind == kind.rawValue && $0.severity == severity.rawValue }
                let labels: [Metric.Label] = [
                    Metric.Label(name: "kind", value: kind.rawValue),
                    Metric.Label(name: "severity", value: severity.rawValue),
                ]
                metric.series.append(Metric.Series(labels: labels, value: "\(count)"))
            }
        }
        return [metric]
    }

    private var ofBridges: [Metric] {
        BridgeMetrics(items: self.status.bridges ?? []).all
    }

    private var ofProcess: [Metric] {
        var info = Metric(.gauge, "dunlin_info", "Node name and version; always 1.", 1)
        info.series[0].labels = [
            .init(name: "node", value: self.status.node.name), .init(name: "version", value: self.status.node.release),
        ]
        let delay = "Longest event loop scheduling delay during this scrape."
        return [
            info,
            Metric(.gauge, "dunlin_ready", "Whether clients can connect: 1 or 0.", self.isReady ? 1 : 0),
            Metric(.gauge, "dunlin_loop_delay_seconds", delay, seconds: self.loopDelaySeconds),
            Metric(
                .gauge,
                "dunlin_certificate_expiry_timestamp_seconds",
                "Expiry time of a listener's certificate, in seconds since the Unix epoch.",
                by: "listener",
                self.certificateExpiry.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
            ),
            Metric(
                .counter,
                "dunlin_console_requests_total",
                "HTTP requests served, by status class.",
                by: "code",
                self.responses.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
            ),
        ] + self.process.metrics
    }

    private var ofBroker: [Metric] {
        let broker = self.status.broker
        let alarms = "memory_alarms"
        let clients = [("connected", broker.clientsConnected), ("away", broker.clientsDisconnected)]
        let subscriptions = [("plain", broker.subscriptions), ("shared", broker.sharedSubscriptions)]
        return [
            Metric(
                .gauge,
                "dunlin_clients",
                "Connected clients, and offline clients with persistent sessions.",
                by: "state",
                clients
            ),
            Metric(.gauge, "dunlin_subscriptions", "Subscriptions of all clients.", by: "kind", subscriptions),
            Metric(.gauge, "dunlin_retained_messages", "Retained messages.", broker.retainedMessages),
            Metric(
                .gauge,
                "dunlin_retained_bytes",
                "Size of the retained messages with their topics.",
                broker.retainedBytes
            ),
            Metric(
                .gauge,
                "dunlin_queued_messages",
                "QoS 1 and 2 messages queued for clients.",
                broker.queuedMessages
            ),
            Metric(.gauge, "dunlin_queued_bytes", "Size of the messages queued for clients.", broker.queuedBytes),
            Self.counter("connections_opened", "Network connections opened, MQTT or not.", broker.connectionsOpened),
            Self.counter("connects", "CONNECT packets received.", broker.connectsReceived),
            Self.counter("sessions_expired", "Persistent sessions that expired.", broker.clientsExpired),
            Self.counter("packets_received", "MQTT packets from clients.", broker.packetsReceived),
            Self.counter("packets_sent", "MQTT packets to clients.", broker.packetsSent),
            Self.counter("received_bytes", "Bytes from clients.", broker.bytesReceived),
            Self.counter("sent_bytes", "Bytes to clients.", broker.bytesSent),
            Self.counter("publishes_received", "PUBLISH packets from clients.", broker.publishesReceived),
            Self.counter("publishes_sent", "PUBLISH packets to clients.", broker.publishesSent),
            Self.counter("payload_received_bytes", "Payload bytes from clients.", broker.payloadBytesReceived),
            Self.counter("payload_sent_bytes", "Payload bytes to clients.", broker.payloadBytesSent),
            Self.counter(
                "publishes_expired",
                "Messages that expired before they could be sent.",
                broker.publishesExpired
            ),
            Self.counter(
                "publishes_unconfirmed",
                "Messages acknowledged to publishers after a peer acknowledgement timed out.",
                broker.publishesUnconfirmed
            ),
            Self.counter(
                "wills_superseded",
                "Wills dropped because their client had connected again.",
                broker.willsSuperseded
            ),
            Self.counter(
                "publishes_dropped",
                "Messages not delivered to a client because a limit was reached.",
                by: "reason",
                broker.dropped
            ),
            Self.counter(
                "publishes_discarded",
                "QoS 1 and 2 messages that a session did not get, by reason.",
                by: "reason",
                broker.discarded
            ),
            Self.counter(
                "client_errors",
                "Connections closed because of a client error.",
                by: "protocol",
                broker.errors
            ),
            Self.counter("refused", "Client requests refused, by action.", by: "action", broker.refused),
            Self.counter(
                "limits_reached",
                "Number of times a limit was reached.",
                by: "limit",
                broker.limits.filter { $0.key != alarms }
            ),
            Self.counter(
                "memory_alarms",
                "Number of times memory use exceeded the high-water mark.",
                broker.limits[alarms] ?? 0
            ),
            Self.counter("events", "Other events in the broker, by kind.", by: "event", broker.events ?? [:]),
        ]
    }

    private var ofStorage: [Metric] {
        guard let storage = self.status.storage else { return [] }
        return [
            Metric(
                .gauge,
                "dunlin_storage_failing",
                "Whether storage writes are failing: 1 or 0.",
                storage.failing ? 1 : 0
            ),
            Metric(
                .gauge,
                "dunlin_storage_damaged",
                "Whether the database was found corrupt at startup: 1 or 0.",
                storage.corruption == nil ? 0 : 1
            ),
            Self.counter("storage_writes", "Transactions written.", storage.writes),
            Self.counter("storage_changes", "Changes written to storage.", storage.changes),
            Self.counter("storage_failures", "Transactions that failed.", storage.failures),
            Metric(
                .counter,
                "dunlin_storage_write_seconds_total",
                "Time spent writing to storage.",
                seconds: storage.writeSeconds
            ),
        ] + Self.ofWear(storage)
    }

    private static func ofWear(_ storage: StorageSection) -> [Metric] {
        guard let total: UInt64 = storage.writtenBytes, let perDay: UInt64 = storage.writtenBytesPerDay else {
            return []
        }
        return [
            Self.counter("storage_written_bytes", "Bytes that the node has written to disks.", total),
            Metric(
                .gauge,
                "dunlin_storage_daily_written_bytes",
                "Bytes written per day, averaged over the last day.",
                perDay
            ),
        ]
    }

    private var ofGossip: [Metric] {
        guard let gossip = self.gossip, let members = self.status.gossip?.members else { return [] }
        return [
            Metric(
                .gauge,
                "dunlin_members",
                "Members of the cluster, this node included.",
                by: "state",
                members.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
            ),
            Metric(
                .gauge,
                "dunlin_gossip_health_score",
                "Local gossip health score; 0 is healthy, and higher values mean that this node is slow.",
                gossip.healthScore
            ),
        ] + gossip.activity.map { Self.gossipCounter($0.name, $0.count) } + [
            Self.counter(
                "gossip_dropped",
                "Gossip traffic dropped or refused, by reason.",
                by: "reason",
                Counters.json(gossip.dropped)
            )
        ]
    }

    private var ofLinks: [Metric] {
        guard let links = self.links else { return [] }
        let states = [("connected", links.connected), ("missing", links.missing)]
        return [
            Metric(
                .gauge,
                "dunlin_links",
                "Peers by link state; connected means that both directions are up.",
                by: "state",
                states
            ),
            Metric(
                .gauge,
                "dunlin_links_congested",
                "Peers whose backlog is causing backpressure on publishers.",
                links.congested
            ),
            Metric(.gauge, "dunlin_links_queued_messages", "Messages queued for peers.", links.queuedMessages),
            Metric(
                .gauge,
                "dunlin_links_queued_bytes",
                "Size of the messages queued for peers.",
                links.queuedBytes
            ),
        ] + links.sums.counters.map { Self.linkCounter($0.name, $0.count) } + [
            Self.counter(
                "link_dropped",
                "Messages for peers that were dropped, by reason.",
                by: "reason",
                Counters.json(links.sums.dropped)
            ),
            Self.counter(
                "link_failures",
                "Cluster link failures, by reason.",
                by: "reason",
                Counters.json(links.failures.counters)
            ),
        ]
    }

    private var ofPeers: [Metric] {
        let peers = self.status.links?.peers.prefix(Self.peersMax) ?? []
        guard !peers.isEmpty else { return [] }
        let trips = peers.compactMap { peer in peer.roundTripMilliseconds.map { (peer.name, $0 / 1_000) } }
        var roundTrip = Metric(.gauge, "dunlin_peer_round_trip_seconds", "Round-trip time to a peer.", seconds: 0)
        roundTrip.series = trips.map { .init(labels: [.init(name: "peer", value: $0)], value: "\($1)") }
        return [
            Metric(
                .gauge,
                "dunlin_peer_linked",
                "Whether the links to and from a peer are both up: 1 or 0.",
                by: "peer",
                peers.map { ($0.name, $0.state == .connected ? 1 : 0) }
            ),
            Metric(
                .gauge,
                "dunlin_peer_queued_bytes",
                "Size of the messages queued for a peer.",
                by: "peer",
                peers.map { ($0.name, $0.queuedBytes) }
            ),
            roundTrip,
        ]
    }

    private var ofReplicas: [Metric] {
        guard let replicas = self.status.replicas else { return [] }
        let replicaNodes = replicas.replicaNodes.count(where: \.inSync)
        return [
            Metric(.gauge, "dunlin_replica_backups", "In-sync replicas of this node's sessions.", replicaNodes),
            Metric(
                .gauge,
                "dunlin_replica_copies",
                "Complete replicas that this node holds for other nodes.",
                replicas.hostedReplicas.count(where: \.complete)
            ),
            Metric(
                .gauge,
                "dunlin_replica_stand_ins",
                "Promoted replicas that this node serves for other nodes.",
                replicas.promotedReplicas.count
            ),
            Self.counter(
                "replica_unsafe_messages",
                "Messages acknowledged without an in-sync replica.",
                replicas.unsafeMessages
            ),
            Self.counter(
                "replica_under_replicated_messages",
                "Messages acknowledged while only some of the configured replicas were in sync.",
                replicas.underReplicated
            ),
            Self.counter(
                "replica_ledger_overflows",
                "Times that a session's history of acknowledged messages was truncated.",
                replicas.ledgerOverflows
            ),
            Self.counter("replica_alone_seconds", "Time spent without an in-sync replica.", replicas.aloneSeconds),
            Metric(
                .gauge,
                "dunlin_replica_unsafe_backlog_messages",
                "Messages for unreachable nodes' persistent sessions that exist only in this node's memory.",
                replicas.unsafeBacklog
            ),
        ]
    }

    /// Descriptions of the gossip counters, by `$SYS` topic name.
    private static let gossipHelp: [String: String] = [
        "packets-sent": "Gossip packets sent.",
        "packets-received": "Gossip packets received.",
        "bytes-sent": "Gossip bytes sent.",
        "bytes-received": "Gossip bytes received.",
        "probes": "Failure detection probes sent to other members.",
        "probes-failed": "Failure detection probes that were not acknowledged.",
        "refutations": "Number of times this node refuted a false report about itself.",
        "exchanges": "Full membership state exchanges.",
        "exchanges-failed": "Full membership state exchanges that failed.",
        "streams-accepted": "Gossip TCP connections accepted.",
        "starvations": "Number of times this process stalled long enough to postpone failure detection.",
    ]

    /// Descriptions of the link counters, by `$SYS` topic name.
    private static let linkHelp: [String: String] = [
        "connects": "Cluster link connections established.",
        "bytes-sent": "Bytes sent to peers, after compression.",
        "bytes-sent-raw": "Bytes sent to peers, before compression.",
        "bytes-received": "Bytes received from peers, before decompression.",
        "bytes-received-raw": "Bytes received from peers, after decompression.",
        "messages-sent": "Messages sent to peers.",
        "messages-resent": "QoS 1 and 2 messages retransmitted to peers after a reconnect.",
        "messages-acknowledged": "Messages acknowledged by peers.",
        "messages-received": "Messages received from peers.",
        "retained-sent": "Retained messages sent to peers during synchronization.",
        "retained-received": "Retained messages received from peers during synchronization.",
        "snapshots-sent": "Complete subscription tables sent to peers.",
        "duplicates-dropped": "Duplicate QoS 1 and 2 messages from peers that were discarded.",
    ]

    private static func gossipCounter(_ topic: String, _ count: Int) -> Metric {
        Self.counter("gossip_\(Self.name(topic))", Self.gossipHelp[topic] ?? topic, count)
    }

    private static func linkCounter(_ topic: String, _ count: UInt64) -> Metric {
        Self.counter("link_\(Self.name(topic))", Self.linkHelp[topic] ?? topic, count)
    }

    private static func counter(_ name: String, _ help: String, _ value: some BinaryInteger) -> Metric {
        Metric(.counter, "dunlin_\(name)_total", help, value)
    }

    private static func counter(_ name: String, _ help: String, by label: String, _ counts: [String: UInt64]) -> Metric
    {
        Metric(
            .counter,
            "dunlin_\(name)_total",
            help,
            by: label,
            counts.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
        )
    }

    /// Converts the name of a `$SYS` topic to Prometheus's convention, which puts the unit at the end.
    private static func name(_ topic: String) -> String {
        var words = topic.split(separator: "-").map(String.init)
        if words.first == "bytes" {
            words.removeFirst()
            if words.last == "raw" { words[words.count - 1] = "uncompressed" }
            words.append("bytes")
        }
        return words.joined(separator: "_")
    }
}
