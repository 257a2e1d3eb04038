package import LocalBroker

/// The broker's statistics, as published under `$SYS`.
///
/// A new counter needs no property here: it arrives in the dictionary of its `BrokerCounter.Group`.
package struct BrokerSection: StatusSection {
    package var clientsConnected: Int
    package var clientsDisconnected: Int
    package var clientsExpired: UInt64
    package var subscriptions: Int
    package var sharedSubscriptions: Int
    package var retainedMessages: Int
    package var retainedBytes: Int
    package var queuedMessages: Int
    package var queuedBytes: Int
    /// Nil if the system does not report it.
    package var residentBytes: Int?
    /// Nil if there is no memory high-water mark.
    package var memoryMarkBytes: Int?
    package var connectionsOpened: UInt64
    package var connectsReceived: UInt64
    package var packetsReceived: UInt64
    package var packetsSent: UInt64
    package var bytesReceived: UInt64
    package var bytesSent: UInt64
    package var publishesReceived: UInt64
    package var publishesSent: UInt64
    package var publishesExpired: UInt64
    package var publishesUnconfirmed: UInt64
    package var willsSuperseded: UInt64
    package var payloadBytesReceived: UInt64
    package var payloadBytesSent: UInt64
    /// The numbers of dropped messages, by reason.
    package var dropped: [String: UInt64]
    package var discarded: [String: UInt64]
    package var errors: [String: UInt64]
    package var refused: [String: UInt64]
    package var limits: [String: UInt64]
    /// Nil if the node has no counters in this group.
    package var events: [String: UInt64]?

    package enum CodingKeys: String, CodingKey {
        case clientsConnected = "clients_connected"
        case clientsDisconnected = "clients_disconnected"
        case clientsExpired = "clients_expired"
        case subscriptions
        case sharedSubscriptions = "shared_subscriptions"
        case retainedMessages = "retained_messages"
        case retainedBytes = "retained_bytes"
        case queuedMessages = "queued_messages"
        case queuedBytes = "queued_bytes"
        case residentBytes = "resident_bytes"
        case memoryMarkBytes = "memory_mark_bytes"
        case connectionsOpened = "connections_opened"
        case connectsReceived = "connects_received"
        case packetsReceived = "packets_received"
        case packetsSent = "packets_sent"
        case bytesReceived = "bytes_received"
        case bytesSent = "bytes_sent"
        case publishesReceived = "publishes_received"
        case publishesSent = "publishes_sent"
        case publishesExpired = "publishes_expired"
        case publishesUnconfirmed = "publishes_unconfirmed"
        case willsSuperseded = "wills_superseded"
        case payloadBytesReceived = "payload_bytes_received"
        case payloadBytesSent = "payload_bytes_sent"
        case dropped, discarded, errors, refused, limits, events
    }

    package var text: String {
        var rows = [
            (
                "clients",
                "\(self.clientsConnected) connected, \(self.clientsDisconnected) offline with persistent sessions"
            ),
            ("subscriptions", "\(self.subscriptions), shared \(self.sharedSubscriptions)"),
            ("retained", "\(self.retainedMessages) (\(StatusText.bytes(self.retainedBytes)))"),
            ("queued", "\(self.queuedMessages) (\(StatusText.bytes(self.queuedBytes)))"),
        ]
        if let resident = self.residentBytes {
            let mark: String = self.memoryMarkBytes.map { ", high-water mark \(StatusText.bytes($0))" } ?? ""
            rows.append(("memory", StatusText.bytes(resident) + mark))
        }
        rows += [
            ("connections", "\(self.connectionsOpened) opened, \(self.connectsReceived) with a CONNECT"),
            ("messages", "\(self.publishesReceived) in, \(self.publishesSent) out"),
            ("packets", "\(self.packetsReceived) in, \(self.packetsSent) out"),
            ("bytes", "\(StatusText.bytes(self.bytesReceived)) in, \(StatusText.bytes(self.bytesSent)) out"),
            ("dropped", StatusText.counters(self.dropped)),
            ("discarded", StatusText.counters(self.discarded)),
            ("expired", "\(self.publishesExpired)"),
            ("unconfirmed", "\(self.publishesUnconfirmed)"),
            ("errors", StatusText.counters(self.errors)),
            ("refused", StatusText.counters(self.refused)),
            ("limits", StatusText.counters(self.limits)),
        ]
        if let events = self.events { rows.append(("events", StatusText.counters(events))) }
        return StatusText.section("broker", rows)
    }
}

extension BrokerSection {
    package init(_ status: BrokerStatus) {
        let events = Counters.json(status.statistics.counts(in: .events))
        self.init(
            clientsConnected: status.clientsConnected,
            clientsDisconnected: status.clientsDisconnected,
            clientsExpired: status.clientsExpired,
            subscriptions: status.subscriptions,
            sharedSubscriptions: status.sharedSubscriptions,
            retainedMessages: status.retainedMessages,
            retainedBytes: status.retainedBytes,
            queuedMessages: status.queuedMessages,
            queuedBytes: status.queuedBytes,
            residentBytes: status.residentBytes,
            memoryMarkBytes: status.memoryMarkBytes,
            connectionsOpened: status.connectionsOpened,
            connectsReceived: status.connectsReceived,
            packetsReceived: status.packetsReceived,
            packetsSent: status.packetsSent,
            bytesReceived: status.bytesReceived,
            bytesSent: status.bytesSent,
            publishesReceived: status.publishesReceived,
            publishesSent: status.publishesSent,
            publishesExpired: status.publishesExpired,
            publishesUnconfirmed: status.publishesUnconfirmed,
            willsSuperseded: status.statistics.willsSuperseded,
            payloadBytesReceived: status.payloadBytesReceived,
            payloadBytesSent: status.payloadBytesSent,
            dropped: Counters.json(status.statistics.counts(in: .dropped)),
            discarded: Counters.json(DiscardReason.allCases.map { ($0.rawValue, status.discarded[$0] ?? 0) }),
            errors: Counters.json(status.statistics.counts(in: .errors)),
            refused: Counters.json(status.statistics.counts(in: .refused)),
            limits: Counters.json(status.statistics.counts(in: .limits)),
            events: events.isEmpty ? nil : events
        )
    }
}
