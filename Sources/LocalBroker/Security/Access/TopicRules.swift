import Protocol

/// The topics that one client may publish and subscribe to. The rules are compiled with the client's identifier and
/// user name when it connects. `ACLFile` explains which rule wins.
struct TopicRules: Sendable, Equatable {
    var publish = FilterList()
    var subscribe = FilterList()
    var denied = FilterList()
    /// These rules take precedence over `publish` and `subscribe`, but not over `denied`.
    var ordered: OrderedRules?
    /// Whether everything that no rule mentions is left to the topic service.
    var allowsOthers: Bool = false
    /// Whether a client that may read a topic may also read its Sparkplug certificate, unless a rule denies the
    /// certificate's own topic.
    var isSparkplugAware: Bool = false

    /// Prepares the rules for searching. Call it after adding the last filter.
    mutating func buildIndex() {
        self.publish.buildIndex()
        self.subscribe.buildIndex()
        self.denied.buildIndex()
    }

    /// Whether a message may be published to a topic.
    func allowsPublish(to topic: UnsafeRawBufferPointer, qos: QoS = .atMostOnce, retain: Bool = false) -> Bool {
        let decision: Bool? = self.ordered?.allowsPublish(to: topic, qos: qos, retain: retain)
        return (decision ?? (self.allowsOthers || self.publish.match(topic))) && !self.denied.match(topic)
    }

    /// Whether the client may get a message to a topic.
    func allowsReading(_ topic: UnsafeRawBufferPointer) -> Bool {
        let decision: Bool? = self.ordered?.allowsReading(topic)
        if self.isSparkplugAware, let original = Sparkplug.original(of: topic) {
            // The rules compare the bytes in place.
            return decision != false && !self.denied.match(topic) && original.withUnsafeBytes(self.allowsReading)
        }
        return (decision ?? (self.allowsOthers || self.subscribe.match(topic))) && !self.denied.match(topic)
    }

    /// How much of a subscription's filter the client may read.
    enum Coverage {
        case full
        /// The subscription is granted, and each message is checked.
        case part
        /// The subscription is refused.
        case nothing
    }

    /// How much of a subscription the client may read. A shared subscription is refused unless it is fully covered,
    /// because its group would lose the messages that a member may not read.
    func coverage(of filter: [UInt8], qos: UInt8 = 0) -> Coverage {
        let part = Self.matchingPart(of: filter)
        return part.withUnsafeBytes { requested in
            let decision: Bool? = self.ordered?.allowsSubscription(to: requested, qos: qos)
            if decision == false { return .nothing }
            if self.isSparkplugAware, let original = Sparkplug.original(of: requested) {
                let coverage = self.coverage(of: original, qos: qos)
                if coverage == .full, self.ordered?.hides(partOf: requested, qos: qos) != true,
                    !self.denied.overlaps(requested)
                {
                    return .full
                }
                return coverage == .nothing || part.count < filter.count ? .nothing : .part
            }
            let isAllowed: Bool = decision ?? self.allowsOthers
            if isAllowed || self.subscribe.covers(requested),
                self.ordered?.hides(partOf: requested, qos: qos) != true,
                !self.denied.overlaps(requested)
            {
                return .full
            }
            guard part.count == filter.count,
                isAllowed || self.subscribe.overlaps(requested),
                !self.denied.covers(requested)
            else { return .nothing }
            return .part
        }
    }

    /// The part of a subscription's filter that is matched with topics: without `$share/<group>/`.
    static func matchingPart(of filter: [UInt8]) -> ArraySlice<UInt8> {
        guard filter.starts(with: "$share/".utf8),
            let slash = filter[7...].firstIndex(of: UInt8(ascii: "/"))
        else { return filter[...] }
        return filter[(slash + 1)...]
    }
}

extension TopicRules {
    /// Whether a rule may have this filter: a valid one, without `$share`.
    static func isPlainFilter(_ filter: [UInt8]) -> Bool {
        !filter.starts(with: "$share/".utf8) && filter.withUnsafeBytes { TopicFilter.isValid($0) }
    }
}
