import Protocol

/// Translates between the broker's topics and those on the wire, which may be aliases or lie below a mount point.
struct ClientTopics {
    /// Whether outgoing messages must be translated. A stored property, because every message needs it.
    private(set) var changesOutgoing: Bool
    private let mountPoint: MountPoint?
    private var inboundAliases = InboundAliases()
    private var outboundAliases: OutboundAliases?

    init(mountPoint: MountPoint?) {
        self.mountPoint = mountPoint
        self.changesOutgoing = mountPoint != nil
    }

    mutating func useOutboundAliases(count: Int) {
        guard count > 0 else { return }
        self.outboundAliases = OutboundAliases(count: count)
        self.changesOutgoing = true
    }

    var hadDisallowedAlias: Bool { self.inboundAliases.hadDisallowedTopic }

    /// See `InboundAliases.resolve`.
    mutating func resolveAlias(
        of publish: PublishView,
        topic: UnsafeRawBufferPointer,
        maximum: UInt16
    ) throws(ProtocolError) -> [UInt8]? {
        try self.inboundAliases.resolve(publish, topic: topic, maximum: maximum)
    }

    /// The message with its topic as the client sees it. Nil if the topic is not below the mount point, which can
    /// happen if the session comes from another listener.
    func unmounted(_ message: MessageView) -> MessageView? {
        guard let mountPoint: MountPoint = self.mountPoint else { return message }
        guard let topic: UnsafeRawBufferPointer = mountPoint.unmounted(message.topic) else { return nil }
        var message: MessageView = message
        message.topic = topic
        return message
    }

    /// Chooses whether to send the topic, an alias, or both. Returns the message to encode.
    mutating func withAlias(_ message: MessageView, _ header: inout PublishHeader) -> MessageView {
        var outgoing: MessageView = message
        switch self.outboundAliases?.choose(message.topic) {
        case .known(let alias)?:
            header.topicAlias = alias
            outgoing.topic = UnsafeRawBufferPointer(start: nil, count: 0)
        case .new(let alias)?: header.topicAlias = alias
        case OutboundAliases.Choice.none?, nil: break
        }
        return outgoing
    }

    /// Records that the result of `withAlias` was sent, so that the client now knows any new alias in it.
    mutating func onSent(_ outgoing: MessageView, _ header: PublishHeader) {
        guard header.topicAlias != 0, !outgoing.topic.isEmpty else { return }
        self.outboundAliases?.commit(header.topicAlias, outgoing.topic)
    }
}
