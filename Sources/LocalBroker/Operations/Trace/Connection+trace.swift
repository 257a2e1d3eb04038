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
    /// Starts recording the connection's packets if its client is being traced.
    func beginTrace() {
        guard let session, let trace = self.shard.shared.traces[session.clientID], self.trace?.trace !== trace else {
            return
        }
        var fromClient = PacketReader(.fromClient, self.version)
        // The start of a packet may already be buffered. Input that waits because of a stall is recorded later.
        self.inbound.unparsed.withUnsafeReadableBytes { fromClient.take($0, at: self.shard.wallTime(ago: 0)) { _ in } }
        let toClient = PacketReader(.toClient, self.version, skipping: self.outbound.unfinishedCount)
        self.trace = ConnectionTrace(trace, fromClient: fromClient, toClient: toClient)
    }

    /// Records input before it is handled, so that responses appear after their requests.
    func continueTrace(_ trace: ConnectionTrace, received buffer: ByteBuffer) {
        buffer.withUnsafeReadableBytes { self.continueTrace(trace, \.fromClient, $0) }
    }

    func continueTrace(_ trace: ConnectionTrace, sent bytes: UnsafeRawBufferPointer) {
        self.continueTrace(trace, \.toClient, bytes)
    }

    private func continueTrace(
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
    /// Returns the packets between a client and this node since the previous call. The first call starts the trace,
    /// which ends some seconds after the last call.
    ///
    /// - Parameter number: `next` of the previous part; 0 for the first.
    /// - Returns: nil if too many clients are being traced.
    package func trace(_ id: String, after number: UInt64) async -> TracePart? {
        let clientID = ClientID(text: id)
        guard let (trace, isNew) = self.shared.traces.open(clientID, now: .now()) else { return nil }
        if isNew {
            // A client that connects from now on starts its own trace.
            for shard in self.shards.indices {
                _ = await self.query(shard) { $0.sessions[clientID]?.connection?.beginTrace() }
            }
        }
        return trace.read(after: number, now: .now())
    }
}
