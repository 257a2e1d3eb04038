import DunlinClusterCore
import Logging
import NIOCore
import Support

/// Relays a link between two other members, by forwarding the bytes of each connection to the other.
///
/// It does not interpret the bytes. With a cluster key or certificates, the link is authenticated and encrypted end to
/// end. A connection is read only while the other is writable, so a tunnel buffers little.
///
/// Owned by the link loop.
final class RelayTunnel {
    /// How many bytes may wait in each direction, besides those of the last read.
    private static let waterMarks = ChannelOptions.Types.WriteBufferWaterMark(low: 64 << 10, high: 256 << 10)
    private static let readAllocator = FixedSizeRecvByteBufferAllocator(capacity: 64 << 10)

    let call: RelayRequest
    private unowned let hub: LinkHub
    private let near: any Channel
    private var far: (any Channel)?
    private var isClosed = false
    private var bytes: UInt64 = 0

    init(call: RelayRequest, from near: any Channel, hub: LinkHub) {
        self.call = call
        self.near = near
        self.hub = hub
    }

    /// Connects to the target, and tells the initiator whether that has succeeded.
    func open(to address: SocketAddress) throws {
        let (nearEnd, farEnd) = (self.makeEnd(), self.makeEnd())
        try self.near.syncOptions?.setOption(.writeBufferWaterMark, value: Self.waterMarks)
        try self.near.pipeline.syncOperations.addHandler(nearEnd)
        let bound = NIOLoopBound(farEnd, eventLoop: self.hub.loop)
        self.hub.transport
            .connect(to: address, timeout: self.hub.configuration.connectTimeout) { channel in
                try channel.syncOptions?.setOption(.writeBufferWaterMark, value: Self.waterMarks)
                try channel.syncOptions?.setOption(.recvAllocator, value: Self.readAllocator)
                try channel.pipeline.syncOperations.addHandler(bound.value)
            }
            .assumeIsolated()
            .whenComplete { result in
                switch result {
                case .success(let far):
                    guard !self.isClosed else { return far.close(promise: nil) }
                    self.far = far
                    self.near.send(.relayResponse(.accepted))
                    self.log("started relaying a link")
                    nearEnd.begin(with: farEnd)
                case .failure:
                    self.near.send(.relayResponse(.noLink))
                    self.close()
                }
            }
    }

    private func makeEnd() -> GlueHandler {
        GlueHandler(onRead: { [weak self] in self?.bytes += UInt64($0) }, onClosed: { [weak self] in self?.close() })
    }

    func close() {
        guard !self.isClosed else { return }
        self.isClosed = true
        if self.far != nil { self.log("stopped relaying a link") }
        self.near.close(promise: nil)
        self.far?.close(promise: nil)
        self.hub.onClosed(self)
    }

    private func log(_ event: Logger.Message) {
        self.hub.logger.info(
            event,
            metadata: [
                "from": "\(self.call.origin.nodeDisplayName)", "to": "\(self.call.target.nodeDisplayName)",
                "bytes": "\(self.bytes)",
            ]
        )
    }
}

@available(*, unavailable)
extension RelayTunnel: Sendable {}

extension Channel {
    /// Sends a frame outside any link.
    func send(_ frame: LinkFrame) {
        var buffer = self.allocator.buffer(capacity: 64)
        frame.encode(into: &buffer)
        self.writeAndFlush(buffer, promise: nil)
    }
}
