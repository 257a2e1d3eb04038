package import Protocol
import Support

/// Keeps the subscriptions of a bridge's local session in line with its rules. One value serves one local connection.
///
/// The session is the bridge's only durable state, so facts about the remote are stored in it as inert subscriptions:
///
/// | marker | meaning |
/// |---|---|
/// | `$bridge/paired` | The remote holds no QoS 2 identifiers of an earlier local session. |
/// | `$bridge/contested` | The remote may hold QoS 2 identifiers of another copy of this session. |
/// | `$bridge/in/FILTER` | The remote session may have this subscription. |
/// | `$bridge/out/TAG/FILTER` | Its retained messages were offered to the remote; `TAG` identifies the mapping. |
package struct LocalSession: Sendable {
    private struct Rule {
        let filter: String
        let qos: QoS
        /// The rule sends messages that it does not queue, so a crash can lose retained changes without a trace.
        let isVolatile: Bool
        let marker: String
    }

    private static let pairedMarker: String = "$bridge/paired"
    private static let contestedMarker: String = "$bridge/contested"
    private static let incomingPrefix: String = "$bridge/in/"
    private static let outgoingPrefix: String = "$bridge/out/"

    package private(set) var isPaired: Bool
    package private(set) var isContested: Bool
    /// Remote subscriptions that no rule needs any more.
    package private(set) var removedFilters: [String] = []

    private let rules: [Rule]
    private let needsPairing: Bool
    /// The outgoing markers that the session has, by the bytes of their filters.
    private var offered: [[UInt8]: [String]] = [:]
    private var output: [Packet] = []
    /// The filters of unanswered requests, by packet identifier.
    private var pending: [UInt16: [String]] = [:]
    private var lastPacketID: UInt16 = 0

    /// - Parameter subscriptions: the session's subscriptions after its CONNACK, including the markers.
    /// - Parameter isRestored: the node has started from a backup. If the session is new here, the original session was
    ///   in another node's backup.
    package init(_ plan: BridgePlan, subscriptions: [(filter: String, qos: QoS)], isRestored: Bool = false) {
        self.rules = plan.rules.outgoing.filters.map { Self.rule($0.filter, $0.qos, plan.configuration) }
        self.needsPairing = plan.sendsExactlyOnce
        self.isPaired = subscriptions.contains { $0.filter == Self.pairedMarker }
        self.isContested = subscriptions.contains { $0.filter == Self.contestedMarker }

        // Filters are compared as bytes, because Swift equates strings that MQTT distinguishes.
        let outgoing: Set<[UInt8]> = Set(self.rules.map { Array($0.filter.utf8) })
        let incoming: Set<[UInt8]> = Set(plan.rules.incoming.filters.map { Array($0.filter.utf8) })
        var existing: [[UInt8]: QoS] = [:]
        var obsolete: [String] = []
        for (filter, qos) in subscriptions where filter != Self.pairedMarker && filter != Self.contestedMarker {
            let bytes: [UInt8] = Array(filter.utf8)
            existing[bytes] = qos
            if bytes.starts(with: Self.incomingPrefix.utf8) {
                let remote: [UInt8] = Array(bytes.dropFirst(Self.incomingPrefix.utf8.count))
                if !incoming.contains(remote) { self.removedFilters.append(String(decoding: remote, as: UTF8.self)) }
            } else if bytes.starts(with: Self.outgoingPrefix.utf8) {
                let tagged: ArraySlice<UInt8> = bytes.dropFirst(Self.outgoingPrefix.utf8.count)
                let local: [UInt8] = Array(tagged.drop { $0 != UInt8(ascii: "/") }.dropFirst())
                if outgoing.contains(local) {
                    self.offered[local, default: []].append(filter)
                } else {
                    obsolete.append(filter)
                }
            } else if !outgoing.contains(bytes) {
                obsolete.append(filter)
            }
        }

        var wanted: [Subscription] = self.rules.map { Self.subscription($0) }
        if isRestored, subscriptions.isEmpty {
            // The original session has already offered the retained messages, and the remote may have newer ones.
            for index in wanted.indices { wanted[index].retainHandling = .doNotSend }
            wanted += self.rules.map { Self.marker($0.marker) }
            for rule in self.rules { self.offered[Array(rule.filter.utf8)] = [rule.marker] }
        }
        wanted += plan.rules.incoming.filters.map { Self.marker(Self.incomingPrefix + $0.filter) }
        // Subscribing first leaves no gap when a filter is replaced by one that overlaps it.
        self.subscribe(wanted.filter { existing[Array($0.filter.utf8)] != $0.maximumQoS })
        self.unsubscribe(obsolete)
    }

    /// Whether the local broker has acknowledged, and so stored, every subscription change.
    package var isSettled: Bool { self.pending.isEmpty }

    /// Whether the bridge may publish to the remote broker. A QoS 2 message must not be sent before the `paired` marker
    /// is stored, or a restart would release the message's identifier.
    package var maySend: Bool { self.isPaired || !self.needsPairing }

    /// The packets to write to the local broker.
    package mutating func takeOutput() -> [Packet] { exchange(&self.output, with: []) }

    /// Handles SUBACK and UNSUBACK. Returns the problem if a subscription was refused.
    package mutating func onPacket(_ packet: Packet) -> String? {
        if case .unsubAck(let response) = packet { self.pending[response.packetID] = nil }
        guard case .subAck(let response) = packet, let filters = self.pending.removeValue(forKey: response.packetID)
        else {
            return nil
        }
        for (filter, reason) in zip(filters, response.reasons) where reason.isError {
            return
                "this node refused the subscription to \(filter.logged) (\(reason)); check the rule and the node's log"
        }
        if filters == [Self.pairedMarker] { self.isPaired = true }
        return nil
    }

    /// Stores the `paired` marker, which records that the remote holds no stale QoS 2 identifiers. Repeated calls have
    /// no effect.
    package mutating func pair() {
        guard !self.maySend, !self.pending.values.contains([Self.pairedMarker]) else { return }
        self.subscribe([Self.marker(Self.pairedMarker)])
    }

    package mutating func setContested(_ isContested: Bool) {
        guard exchange(&self.isContested, with: isContested) != isContested else { return }
        guard isContested else { return self.unsubscribe([Self.contestedMarker]) }
        self.subscribe([Self.marker(Self.contestedMarker)])
    }

    /// The remote has confirmed the removal of these subscriptions.
    package mutating func onUnsubscribed(_ filters: [String]) {
        self.unsubscribe(filters.map { Self.incomingPrefix + $0 })
    }

    /// Records that the retained messages are offered to the remote broker.
    ///
    /// - Returns: the filters whose rules have changed, and the other filters whose retained messages the remote broker
    ///   may lack.
    package mutating func offerRetained(doubt: RemoteSession.Doubt) -> (changed: [String], doubtful: [String]) {
        var resent: (changed: [String], doubtful: [String]) = ([], [])
        var added: [Subscription] = []
        var obsolete: [String] = []
        for rule in self.rules {
            let markers: [String] = self.offered.updateValue([rule.marker], forKey: Array(rule.filter.utf8)) ?? []
            let outdated: [String] = markers.filter { $0 != rule.marker }
            let mayLack: Bool = doubt == .lostSession || (doubt == .newRunner && rule.isVolatile)
            // A rule without a marker is new, and its retained messages are already being sent.
            if !outdated.isEmpty {
                resent.changed.append(rule.filter)
            } else if mayLack && !markers.isEmpty {
                resent.doubtful.append(rule.filter)
            }
            if !markers.contains(rule.marker) { added.append(Self.marker(rule.marker)) }
            obsolete += outdated
        }
        self.subscribe(added)
        self.unsubscribe(obsolete)
        return resent
    }

    private mutating func subscribe(_ subscriptions: [Subscription]) {
        guard !subscriptions.isEmpty else { return }
        let packetID: UInt16 = self.register(subscriptions.map(\.filter))
        self.output.append(.subscribe(Subscribe(packetID: packetID, subscriptions: subscriptions)))
    }

    private mutating func unsubscribe(_ filters: [String]) {
        guard !filters.isEmpty else { return }
        let packetID: UInt16 = self.register(filters)
        self.output.append(.unsubscribe(Unsubscribe(packetID: packetID, filters: filters)))
    }

    private mutating func register(_ filters: [String]) -> UInt16 {
        self.lastPacketID = self.lastPacketID % UInt16.max + 1
        self.pending[self.lastPacketID] = filters
        return self.lastPacketID
    }

    private static func rule(_ filter: String, _ qos: QoS, _ settings: BridgeConfiguration) -> Rule {
        let isVolatile: Bool = qos == .atMostOnce || !settings.upgradesQoS || settings.queueBytes == 0
        let same: [BridgeRule] = (settings.outgoing + settings.both).filter { $0.topics == filter }
        let mapping: String = ([same.first?.destination ?? filter] + same.flatMap(\.except)).joined(separator: "\0")
        let tag: String = isVolatile ? "always" : String(CRC32.checksum(mapping.utf8), radix: 16)
        return Rule(filter: filter, qos: qos, isVolatile: isVolatile, marker: "\(Self.outgoingPrefix)\(tag)/\(filter)")
    }

    private static func subscription(_ rule: Rule) -> Subscription {
        Subscription(
            filter: rule.filter,
            maximumQoS: rule.qos,
            noLocal: true,
            retainAsPublished: true,
            retainHandling: .sendIfNew
        )
    }

    private static func marker(_ filter: String) -> Subscription {
        Subscription(filter: filter, maximumQoS: .atMostOnce, retainHandling: .doNotSend)
    }
}

extension BridgePlan {
    /// Whether an outgoing rule has QoS 2.
    package var sendsExactlyOnce: Bool { self.rules.outgoing.filters.contains { $0.qos == .exactlyOnce } }
}
