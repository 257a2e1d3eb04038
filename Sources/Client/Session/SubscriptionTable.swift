import Protocol

/// The client's subscriptions, and the readers of each.
struct SubscriptionTable {
    /// One topic filter. Several readers can share it, with a single subscription at the server.
    fileprivate struct Entry {
        enum State: Equatable {
            case wanted
            case requested(packetID: UInt16)
            case granted
            case refused(ReasonCode)
        }

        var subscription: Subscription
        /// The MQTT 5 subscription identifier, which distinguishes the copies of a message that matches several
        /// filters.
        var identifier: UInt32
        var state = State.wanted
        var readers: [Int]
    }

    /// The readers of one topic.
    struct Route {
        struct Target {
            var reader: Int
            var identifier: UInt32
        }

        /// One string, shared by all messages on the topic.
        var topic: String
        var targets: [Target]
        /// The targets' readers, without duplicates.
        var readers: [Int]

        init(topic: String, targets: [Target]) {
            self.topic = topic
            self.targets = targets
            self.readers = Self.readers(of: targets)
        }

        static func readers(of targets: [Target]) -> [Int] {
            var readers: [Int] = []
            for target in targets where !readers.contains(target.reader) { readers.append(target.reader) }
            return readers
        }
    }

    /// The maximum number of cached routes.
    private static let routesMax = 1024

    /// Keyed by the filter's bytes, because Swift equates strings that MQTT distinguishes.
    private var entries: [[UInt8]: Entry] = [:]
    /// The filters in the order in which they are subscribed to.
    private var order: [[UInt8]] = []
    private var lastIdentifier: UInt32 = 0
    private var routes: [[UInt8]: Route] = [:]
    /// Filters that nobody reads any more.
    var unsubscriptions: Unsubscriptions = Unsubscriptions()

    // MARK: Readers

    mutating func add(_ subscriptions: [Subscription], for reader: Int) {
        self.routes = [:]
        self.lastIdentifier += 1
        for subscription in subscriptions {
            let key = Array(subscription.filter.utf8)
            self.unsubscriptions.withdraw { $0.utf8.elementsEqual(key) }
            if var entry = self.entries[key] {
                entry.readers.append(reader)
                // The latest reader's subscription options apply.
                if entry.subscription != subscription || !entry.isGranted { entry.state = .wanted }
                entry.subscription = subscription
                self.entries[key] = entry
            } else {
                self.entries[key] = Entry(
                    subscription: subscription,
                    identifier: self.lastIdentifier,
                    readers: [reader]
                )
                self.order.append(key)
            }
        }
    }

    /// - Parameter keepsSubscription: whether the subscriptions remain on the server.
    mutating func remove(reader: Int, keepsSubscription: Bool) {
        self.routes = [:]
        for (key, entry) in self.entries where entry.readers.contains(reader) {
            let others = entry.readers.filter { $0 != reader }
            self.entries[key]?.readers = others
            guard others.isEmpty else { continue }
            self.entries[key] = nil
            if !keepsSubscription, !entry.isRefused { self.unsubscriptions.add([entry.subscription.filter]) }
        }
        self.order.removeAll { self.entries[$0] == nil }
    }

    /// The server's response to a reader's filters.
    enum Progress: Equatable {
        case isWaiting
        case isGranted
        /// The server refused this filter, and possibly others.
        case isRefused(filter: String, ReasonCode)
    }

    /// - Parameter needsAll: whether a single refused filter fails the whole subscription.
    func progress(of reader: Int, needsAll: Bool = true) -> Progress {
        var refused: Progress?
        var isGranted = false
        for entry in self.entries.values where entry.readers.contains(reader) {
            switch entry.state {
            case .granted: isGranted = true
            case .refused(let reason): refused = .isRefused(filter: entry.subscription.filter, reason)
            case .wanted, .requested: return .isWaiting
            }
        }
        if let refused, needsAll || !isGranted { return refused }
        return .isGranted
    }

    /// Unsubscribes from filters that an earlier process left in the session, unless they have a reader here.
    mutating func end(_ filters: [String]) {
        self.unsubscriptions.add(filters.filter { !self.hasReader($0) })
    }

    func hasReader(_ filter: String) -> Bool { self.entries[Array(filter.utf8)] != nil }

    // MARK: Requests

    /// The next SUBSCRIBE, with at most `countMax` filters.
    mutating func nextRequest(packetID: UInt16, negotiated: NegotiatedSettings, countMax: Int) -> Subscribe? {
        var packet = Subscribe(packetID: packetID, subscriptions: [])
        var identifier: UInt32?
        // Allow for the fixed header, the packet identifier and the properties.
        var bytes = 16
        for key in self.order {
            guard let entry = self.entries[key], entry.state == .wanted else { continue }
            // A SUBSCRIBE can have only one subscription identifier.
            if let identifier, identifier != entry.identifier { continue }
            bytes += key.count + 3
            let isFull = packet.subscriptions.count == countMax || bytes > negotiated.maximumPacketSize
            if isFull, !packet.subscriptions.isEmpty { break }
            identifier = entry.identifier
            packet.subscriptions.append(entry.subscription)
            self.entries[key]?.state = .requested(packetID: packetID)
        }
        guard let identifier else { return nil }
        if negotiated.hasSubscriptionIdentifiers { packet.properties.subscriptionIdentifiers = [identifier] }
        return packet
    }

    /// - Returns: false if no SUBSCRIBE with this packet identifier is pending.
    mutating func onSubAck(_ subAck: SubAck) -> Bool {
        let requested = self.order.filter { self.entries[$0]?.state == .requested(packetID: subAck.packetID) }
        guard !requested.isEmpty else { return false }
        for (key, reason) in zip(requested, subAck.reasons) {
            self.entries[key]?.state = reason.isError ? .refused(reason) : .granted
        }
        // A filter without a reason code counts as refused.
        for key in requested.dropFirst(subAck.reasons.count) { self.entries[key]?.state = .refused(.unspecifiedError) }
        return true
    }

    mutating func onConnected(hasSession: Bool) {
        for key in self.order {
            switch self.entries[key]?.state {
            case .requested: self.entries[key]?.state = .wanted
            case .granted where !hasSession: self.entries[key]?.state = .wanted
            default: break
            }
        }
        self.unsubscriptions.onConnected(hasSession: hasSession)
        self.unsubscriptions.withdraw { [entries] in entries[Array($0.utf8)] != nil }
    }

    // MARK: Messages

    /// The readers of a topic.
    mutating func route(_ topic: [UInt8]) -> Route {
        if let route = self.routes[topic] { return route }
        var targets: [Route.Target] = []
        topic.withUnsafeBytes { bytes in
            for (key, entry) in self.entries where Self.matches(key, bytes) {
                for reader in entry.readers {
                    targets.append(Route.Target(reader: reader, identifier: entry.identifier))
                }
            }
        }
        let route = Route(topic: String(decoding: topic, as: UTF8.self), targets: targets)
        if self.routes.count == Self.routesMax { self.routes = [:] }
        self.routes[topic] = route
        return route
    }

    private static func matches(_ filter: [UInt8], _ topic: UnsafeRawBufferPointer) -> Bool {
        filter.withUnsafeBytes { bytes in
            let plain = (try? SharedSubscription.plainFilter(of: bytes)) ?? bytes
            return TopicFilter.matches(filter: plain, topic: topic)
        }
    }
}

extension SubscriptionTable.Entry {
    fileprivate var isGranted: Bool { self.state == .granted }
    fileprivate var isRefused: Bool { if case .refused = self.state { true } else { false } }
}

extension SharedSubscription {
    /// A filter without `$share/` and the group.
    fileprivate static func plainFilter(
        of bytes: UnsafeRawBufferPointer
    ) throws(ProtocolError) -> UnsafeRawBufferPointer {
        guard Self.hasPrefix(bytes.bytes, 0..<bytes.count) else { return bytes }
        return UnsafeRawBufferPointer(rebasing: bytes[try Self.parse(bytes.bytes, 0..<bytes.count).filter])
    }
}
