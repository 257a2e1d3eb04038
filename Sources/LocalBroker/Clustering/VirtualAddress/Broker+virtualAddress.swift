import NIOCore
import Protocol
import Support
import Synchronization

/// The address that keepalived moves between two hosts, and the observer of the connections to it.
struct VirtualAddressState: Sendable {
    /// The four bytes of the address.
    let bytes: [UInt8]
    let onChange: @Sendable (_ number: UInt64, VirtualClient.Endpoint?) -> Void
    var isHeld: Bool = false
    /// The address is about to move to another host, so new connections to it are closed at once.
    var isMoving: Bool = false
}

extension Broker {
    /// Reports each TCP connection to an IPv4 address, even before its login. Call it before clients are accepted.
    ///
    /// - Parameter onChange: runs on the client's event loop, and must return at once. It gets a nil endpoint when the
    ///   connection ends.
    package func observeClients(
        at address: [UInt8],
        onChange: @escaping @Sendable (_ number: UInt64, VirtualClient.Endpoint?) -> Void
    ) {
        self.shared.virtualAddress.withLock { $0 = VirtualAddressState(bytes: address, onChange: onChange) }
    }

    /// Records whether this host has the virtual address. If it does not, the connections to that address are closed,
    /// because they can no longer receive anything.
    package func setVirtualAddressHeld(_ isHeld: Bool) async {
        self.shared.virtualAddress.withLock { $0?.isHeld = isHeld }
        guard !isHeld else { return }
        for index in self.shards.indices {
            _ = await self.query(index) { shard in
                shard.beginTick()
                for connection in shard.virtualConnections { connection.close() }
            }
        }
    }

    /// The clients that are connected to the virtual address, in the order of their numbers.
    ///
    /// - Parameter number: the number of the last client of the previous page.
    package func virtualClients(after number: UInt64 = 0, limit: Int = .max) async -> [VirtualClient] {
        var clients: [VirtualClient] = []
        for index in self.shards.indices {
            let part: [VirtualClient]? = await self.query(index) { shard in
                // Describing a client is the expensive step, so only the clients of the page are described.
                let later = shard.virtualConnections.filter { $0.number > number }.sorted { $0.id < $1.id }
                var page: [VirtualClient] = []
                for connection in later where page.count < limit {
                    if let client = connection.virtualClient { page.append(client) }
                }
                return page
            }
            clients += part ?? []
        }
        return Array(clients.sorted { $0.number < $1.number }.prefix(limit))
    }

    /// Disconnects the clients of the virtual address. They reconnect to the same address, so no server is named.
    ///
    /// Until `endVirtualAddressMove` is called, new connections to the address are closed before their login. A client
    /// that reconnected here would be cut off without notice a moment later.
    package func beginVirtualAddressMove() async {
        self.shared.virtualAddress.withLock { $0?.isMoving = true }
        for index in self.shards.indices {
            _ = await self.query(index) { shard in
                shard.beginTick()
                for connection in shard.virtualConnections { connection.disconnect(.serverShuttingDown) }
            }
        }
    }

    /// Accepts clients at the virtual address again, whether or not it has moved.
    package func endVirtualAddressMove() {
        self.shared.virtualAddress.withLock { $0?.isMoving = false }
    }
}

extension Shard {
    /// The connections to the virtual address, including those that are waiting for the client to close its side.
    var virtualConnections: [Connection] { self.connections.values.filter(\.isAtVirtualAddress) }
}

extension Connection {
    func announceIfAtVirtualAddress() {
        guard let state = self.shard.shared.virtualAddress.withLock({ $0 }),
            Self.ipv4Bytes(self.context?.channel.localAddress) == state.bytes
        else { return }
        self.isAtVirtualAddress = true
        // Even a connection that is closed at once is reported, because the address may move before the client notices.
        state.onChange(self.number, self.endpoint)
        if state.isMoving { self.closeAfterSetup() }
    }

    func announceEndAtVirtualAddress() {
        guard self.isAtVirtualAddress else { return }
        self.shard.shared.virtualAddress.withLock { $0 }?.onChange(self.number, nil)
    }

    /// The client has connected to the virtual address, which this host no longer holds.
    var hasLostVirtualAddress: Bool {
        self.isAtVirtualAddress && self.shard.shared.virtualAddress.withLock { $0?.isHeld == false }
    }

    /// The endpoint of the TCP connection. Behind a proxy this is the proxy's, not the client's from the PROXY header.
    private var endpoint: VirtualClient.Endpoint? {
        guard let channel = self.context?.channel, let host = Self.ipv4Bytes(channel.remoteAddress),
            let port = channel.remoteAddress?.port, let localPort = channel.localAddress?.port
        else { return nil }
        return VirtualClient.Endpoint(
            host: host.map { String($0) }.joined(separator: "."),
            port: UInt16(clamping: port),
            localPort: UInt16(clamping: localPort)
        )
    }

    fileprivate var virtualClient: VirtualClient? {
        guard let session = self.session, let endpoint = self.endpoint else { return nil }
        var client = VirtualClient(
            number: self.number,
            endpoint: endpoint,
            id: session.clientID.text,
            user: session.state.userName?.text
        )
        client.subscriptions = session.state.subscriptions.count
        client.connectedMilliseconds = max(
            0,
            Int(clamping: self.shard.shared.wallClock()) - Int(clamping: session.since)
        )
        return client
    }

    /// Identifies the connection within its process. A node has at most 64 shards.
    var number: UInt64 { self.id << 8 | UInt64(self.shard.index) }

    /// The bytes of an IPv4 address. The IPv4-mapped form, which a listener on all addresses reports, is accepted too.
    private static func ipv4Bytes(_ address: SocketAddress?) -> [UInt8]? {
        // The bytes are copied inside the closure.
        guard let bytes = address?.withIPBytes({ [UInt8]($0) }) else { return nil }
        let isMapped = bytes.starts(with: [UInt8](repeating: 0, count: 10) + [0xFF, 0xFF])
        return bytes.count == 4 || isMapped ? Array(bytes.suffix(4)) : nil
    }
}
