import NIOCore

/// Reads the packets of a connection for a trace. Owned by the connection's event loop.
final class ConnectionTrace {
    fileprivate let trace: ClientTrace
    fileprivate var fromClient: PacketReader
    fileprivate var toClient: PacketReader

    fileprivate init(_ trace: ClientTrace, fromClient: PacketReader, toClient: PacketReader) {
        self.trace = trace
        self.fromClient = fromClient
        self.toClient = toClient
    }
}

@available(*, unavailable)
extension ConnectionTrace: Sendable {}

extension Connection {
    /// Begins to note the client's packets if somebody asks for that.
    func beginTrace() {
        guard let session, let trace = self.shard.shared.traces[session.clientID], self.trace?.trace !== trace else {
            return
        }
        var fromClient = PacketReader(.fromClient, self.version)
        // The beginning of a packet is here already. What waits because the client is stalled is told later.
        self.inbound.unparsed.withUnsafeReadableBytes { fromClient.take($0, at: self.shard.wallTime(ago: 0)) { _ in } }
        let toClient = PacketReader(.toClient, self.version, skipping: self.outbound.head)
        self.trace = ConnectionTrace(trace, fromClient: fromClient, toClient: toClient)
    }

    /// What comes is noted before it is handled, so that answers come behind it.
    func goOn(_ trace: ConnectionTrace, received buffer: ByteBuffer) {
        buffer.withUnsafeReadableBytes { self.goOn(trace, \.fromClient, $0) }
    }

    func goOn(_ trace: ConnectionTrace, sent bytes: UnsafeRawBufferPointer) {
        self.goOn(trace, \.toClient, bytes)
    }

    private func goOn(
        _ trace: ConnectionTrace,
        _ reader: ReferenceWritableKeyPath<ConnectionTrace, PacketReader>,
        _ bytes: UnsafeRawBufferPointer
    ) {
        let now = self.shard.now
        guard trace.trace.isWanted(now: now) else {
            self.trace = nil
            return
        }
        trace[keyPath: reader].take(bytes, at: self.shard.wallTime(ago: 0)) { trace.trace.add($0, now: now) }
    }
}

extension Broker {
    /// The packets between a client and this node since the last call. The first call begins the trace, which ends some seconds
    /// after the last one.
    ///
    /// - Parameter number: `next` of the part before; 0 for the first.
    /// - Returns: nil if too many clients are being traced.
    package func trace(_ id: String, after number: UInt64) async -> TracePart? {
        let clientID = ClientID(text: id)
        guard let (trace, isNew) = self.shared.traces.open(clientID, now: .now()) else { return nil }
        if isNew {
            // One that connects from now on begins its trace itself.
            for shard in self.shards.indices {
                _ = await self.ask(shard) { $0.sessions[clientID]?.connection?.beginTrace() }
            }
        }
        return trace.read(after: number, now: .now())
    }
}
