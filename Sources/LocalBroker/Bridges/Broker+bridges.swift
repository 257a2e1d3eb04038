package import NIOCore
import Protocol
import Synchronization

/// The local sessions of bridges.
extension Broker {
    private func bridgeShard(for name: String) -> NIOLoopBound<Shard> {
        let hash: UInt64 = ClientID(text: String(name.prefix { $0 != "/" })).withBytes { StableHash.hash($0) }
        return self.shards[Int(hash % UInt64(self.shards.count))]
    }

    package func bridgeEventLoop(for name: String) -> any EventLoop { self.bridgeShard(for: name).eventLoop }

    /// Opens a link to the session `$bridge/NAME`. Must be called on `bridgeEventLoop(for:)`.
    ///
    /// - Parameter handler: reads and writes `ByteBuffer`s. Its `channelActive` is called before this returns.
    /// - Throws: if the broker is stopping.
    package func connectBridge(name: String, window: Int, handler: any ChannelHandler) throws -> BridgeSessionConnection
    {
        try BridgeSessionConnection(
            name: name,
            window: window,
            handler: handler,
            shard: self.bridgeShard(for: name).value
        )
    }

    /// Connects to a bridge's dead-letter queue with a window of 0. This moves the dead-letter queue to the shard of
    /// the bridge's outgoing queue.
    package func connectDeadLetters(
        ofBridge name: String,
        handler: any ChannelHandler
    ) throws -> BridgeSessionConnection {
        try self.connectBridge(name: name + BridgeSession.deadLetterSuffix, window: 0, handler: handler)
    }

    /// Replaces the bridge policies in this broker and its promoted replicas. A session without a policy becomes
    /// orphaned.
    package func setBridgePolicies(_ policies: [String: BridgeSessionPolicy]) async {
        self.shared.bridges.replace(with: policies)
        for shard in self.shards {
            // This fails only if the loop has shut down.
            try? await shard.eventLoop.submit { shard.value.applyBridgePolicies() }.get()
        }
    }

    /// This node's bridge sessions and dead-letter queues, sorted by name.
    package func bridgeSessions() async -> [BridgeSessionStatus] {
        var sessions: [String: BridgeSessionStatus] = [:]
        let shared: BrokerShared = self.shared
        for shard in self.shards {
            // This fails only if the loop has shut down.
            let part: [BridgeSessionStatus]? = try? await shard.eventLoop.submit { shard.value.bridgeStatuses() }.get()
            for status in part ?? [] { Self.add(status, to: &sessions) }
            for status in shared.bridgeTransfers.withLock({ Array($0.values) }) { Self.add(status, to: &sessions) }
        }
        return sessions.values.sorted { $0.key < $1.key }
    }

    /// Adds or merges a status. A session that is moving between shards is reported several times, and the report with
    /// the most messages is the one that describes its queue.
    private static func add(_ status: BridgeSessionStatus, to sessions: inout [String: BridgeSessionStatus]) {
        guard let known = sessions.updateValue(status, forKey: status.key) else { return }
        if known.queuedMessages > status.queuedMessages { sessions[status.key] = known }
        sessions[status.key]?.isConnected = known.isConnected || status.isConnected
    }

    /// Retains `1` or `0` under `$SYS/broker/connection/CLIENT-ID/state` and under `localTopic`.
    package func publishBridgeState(clientID: String, localTopic: String?, isConnected: Bool) async {
        let shard: NIOLoopBound<Shard> = self.shards[Shard.linkShard]
        let systemTopic: String = "$SYS/broker/connection/\(clientID)/state"
        // This fails only if the loop has shut down.
        try? await shard.eventLoop.submit {
            shard.value.publishBridgeState(isConnected, to: systemTopic)
            if let localTopic, localTopic != systemTopic { shard.value.publishBridgeState(isConnected, to: localTopic) }
        }.get()
    }
}

extension Shard {
    fileprivate func applyBridgePolicies() {
        self.beginTick()
        for session in self.sessions.bridges where session.phase == .present {
            BridgeQueue(session, shard: self)?.trim()
            self.tails.read(of: session)
            session.connection?.pump()
        }
    }

    fileprivate func bridgeStatuses() -> [BridgeSessionStatus] {
        self.sessions.bridges.filter { $0.cutover?.hasLeft != true }.compactMap { self.bridgeStatus(of: $0) }
    }

    private func bridgeStatus(of session: Session) -> BridgeSessionStatus? {
        guard let bridge = session.bridge else { return nil }
        var status: BridgeSessionStatus = BridgeSessionStatus(
            name: bridge.name,
            isConnected: session.connection != nil,
            queuedMessages: session.state.queue.waitingCount + session.state.queue.unfinishedCount,
            queuedBytes: session.state.queue.byteCount,
            dropped: self.shared.bridges.dropped(of: bridge.name)
        )
        status.holdsDeadLetters = bridge.holdsDeadLetters
        return status
    }

    /// Keeps reporting a bridge's queue while its session is in a mailbox between shards. The queue would otherwise
    /// appear to be empty.
    func noteBridgeTransfer(of session: Session, isPending: Bool) {
        guard let status = self.bridgeStatus(of: session) else { return }
        self.shared.bridgeTransfers.withLock { $0[status.key] = isPending ? status : nil }
    }

    fileprivate func publishBridgeState(_ isConnected: Bool, to topic: String) {
        let bytes: [UInt8] = Array(topic.utf8)
        // The topic can include a remote client ID, which may contain wildcards. Skip a topic that is invalid.
        guard !self.isStopping, (1...Int(UInt16.max)).contains(bytes.count),
            !bytes.contains(where: { "+#\0".utf8.contains($0) })
        else { return }
        self.beginTick()
        let state: [UInt8] = [UInt8(ascii: isConnected ? "1" : "0")]
        // Every receiver copies the message before these closures return.
        bytes.withUnsafeBytes { (topic: UnsafeRawBufferPointer) -> Void in
            state.withUnsafeBytes { (payload: UnsafeRawBufferPointer) -> Void in
                let message: MessageView = MessageView(
                    topic: topic,
                    properties: UnsafeRawBufferPointer(start: nil, count: 0),
                    payload: payload,
                    qos: .atLeastOnce,
                    retain: true
                )
                self.delivery.publish(message)
            }
        }
    }
}
