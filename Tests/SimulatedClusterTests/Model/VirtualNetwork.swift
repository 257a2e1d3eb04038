import NIOCore
import TestSupport

@testable import Cluster

/// A host in the simulated network.
enum VirtualSite: Hashable {
    case node(Int)
    case client(Int)
}

/// One direction of a connection. It keeps the order and adds delay. While the path is cut it holds the bytes back, as
/// TCP does when it resends.
final class VirtualPipe {
    let from: VirtualSite
    let to: VirtualSite
    private unowned let network: VirtualNetwork
    unowned let connection: VirtualConnection
    private let windowBytes: Int
    private let delayMilliseconds: ClosedRange<Double>
    private var bytesInFlight = 0
    private var lastArrival: UInt64 = 0
    private var held: [VirtualChannel.Arrival] = []
    /// Whether bytes are discarded, including those in flight.
    var isBroken = false
    private var isRead = true

    var source: VirtualChannel?
    var target: VirtualChannel?

    init(
        from: VirtualSite,
        to: VirtualSite,
        network: VirtualNetwork,
        connection: VirtualConnection,
        windowBytes: Int,
        delayMilliseconds: ClosedRange<Double>
    ) {
        self.from = from
        self.to = to
        self.network = network
        self.connection = connection
        self.windowBytes = windowBytes
        self.delayMilliseconds = delayMilliseconds
    }

    var hasRoom: Bool { self.isBroken ? self.bytesInFlight < 1 << 20 : self.bytesInFlight < self.windowBytes }

    func send(_ item: VirtualChannel.Arrival) {
        if case .bytes(let bytes) = item { self.bytesInFlight += bytes.readableBytes }
        guard !self.isBroken else { return }
        let delay = self.network.random(self.delayMilliseconds)
        self.lastArrival = max(self.lastArrival, self.network.time.now + delay)
        self.network.time.plan(at: self.lastArrival) { self.arrive(item) }
    }

    private func arrive(_ item: VirtualChannel.Arrival) {
        guard !self.isBroken else { return }
        guard self.held.isEmpty, !self.network.isPartitioned(self.from, self.to) else {
            self.held.append(item)
            return
        }
        self.deliver(item)
    }

    private func deliver(_ item: VirtualChannel.Arrival) {
        guard let target = self.target else { return }
        if case .end = item { self.connection.onPipeEnded() }
        self.network.time.plan(at: self.network.time.now, on: target.loop) { target.onArrival(item) }
        if case .node = self.from, case .node = self.to { self.network.onPacketBetweenNodes?() }
    }

    /// Resumes delivery after a partition. The held bytes arrive after a while, with TCP's next retransmission.
    func heal() {
        guard !self.held.isEmpty else { return }
        let delay = self.network.random(self.delayMilliseconds) + self.network.random(0...200)
        self.network.time.plan(at: self.network.time.now + delay) {
            guard !self.isBroken, !self.network.isPartitioned(self.from, self.to) else { return }
            let held = self.held
            self.held = []
            for item in held { self.deliver(item) }
        }
    }

    /// The target has read `count` bytes, which makes room in the window.
    func onRead(_ count: Int) {
        self.bytesInFlight -= count
        guard let source = self.source else { return }
        self.network.time.plan(at: self.network.time.now, on: source.loop) { source.send() }
    }

    /// The target has closed, so bytes for it are discarded.
    func stopReading() {
        self.isBroken = true
        self.target = nil
        self.held = []
        guard let source = self.source else { return }
        let delay = self.network.random(self.delayMilliseconds)
        self.network.time.plan(at: self.network.time.now + delay, on: source.loop) { source.send() }
    }

    func breakOff() {
        self.isBroken = true
        self.held = []
    }
}

/// A connection, as the network sees it.
final class VirtualConnection {
    let initiator: VirtualSite
    let acceptor: VirtualSite
    private unowned let network: VirtualNetwork
    fileprivate(set) var forward: VirtualPipe?
    fileprivate(set) var back: VirtualPipe?
    private var pipesEnded = 0
    private(set) var isOver = false

    init(initiator: VirtualSite, acceptor: VirtualSite, network: VirtualNetwork) {
        self.initiator = initiator
        self.acceptor = acceptor
        self.network = network
    }

    func onPipeEnded() {
        self.pipesEnded += 1
        if self.pipesEnded == 2 { self.isOver = true }
    }

    /// Breaks the connection, and notifies the chosen ends. Bytes in flight are lost.
    func reset(initiator: Bool, acceptor: Bool) {
        let initiatorEnd = self.back?.target
        let acceptorEnd = self.forward?.target
        self.forward?.breakOff()
        self.back?.breakOff()
        self.isOver = true
        for (end, isNotified) in [(initiatorEnd, initiator), (acceptorEnd, acceptor)] {
            guard isNotified, let end else { continue }
            let time = self.network.time.now + self.network.random(0...30)
            self.network.time.plan(at: time, on: end.loop) { end.onArrival(.reset) }
        }
    }
}

/// The simulated hosts' listeners, connections and network partitions.
final class VirtualNetwork {
    /// Called for each packet from one node to another.
    var onPacketBetweenNodes: (() -> Void)?
    var onPartition: ((_ from: VirtualSite, _ to: VirtualSite) -> Void)?
    /// Called with the node's end of each new connection from a client.
    var onClientAccepted: ((_ client: Int, VirtualChannel) -> Void)?
    struct Path: Hashable {
        var from: VirtualSite
        var to: VirtualSite
    }

    private struct Listener {
        let site: VirtualSite
        /// Chooses the loop of a new connection.
        let loop: () -> VirtualLoop
        let address: SocketAddress
        let initialize: (VirtualChannel) throws -> Void
    }

    let time: VirtualTime
    private var generator: SplitMix64
    private var listeners: [String: Listener] = [:]
    private(set) var cuts: Set<Path> = []
    /// Hosts that do not respond at all, not even by refusing a connection.
    var unresponsive: Set<VirtualSite> = []
    private var connections: [VirtualConnection] = []
    private var channels: [VirtualChannel] = []
    let delayMaxMilliseconds: Double
    private let windowBytes: Int
    /// Whether client connections have almost no delay, so that they are faster than those between nodes.
    private let areClientsNear: Bool
    private let readBytesMin: Int

    /// - Parameter splitsReads: some connections read a few bytes at a time, which is too slow for long runs.
    init(time: VirtualTime, seed: UInt64, splitsReads: Bool = true) {
        self.readBytesMin = splitsReads ? 7 : 4 << 10
        self.time = time
        self.generator = SplitMix64(seed: seed)
        self.delayMaxMilliseconds = [0.2, 2, 10, 30][Int.random(in: 0..<4, using: &self.generator)]
        self.areClientsNear = Bool.random(using: &self.generator)
        self.windowBytes = [512, 4 << 10, 64 << 10][Int.random(in: 0..<3, using: &self.generator)]
    }

    func random(_ milliseconds: ClosedRange<Double>) -> UInt64 {
        UInt64(Double.random(in: milliseconds, using: &self.generator) * 1e6)
    }

    // MARK: Paths

    func isPartitioned(_ from: VirtualSite, _ to: VirtualSite) -> Bool {
        self.cuts.contains(Path(from: from, to: to)) || self.unresponsive.contains(from)
            || self.unresponsive.contains(to)
    }

    func partition(_ from: VirtualSite, _ to: VirtualSite) {
        self.cuts.insert(Path(from: from, to: to))
        self.onPartition?(from, to)
    }

    func healAll() {
        self.cuts = []
        for connection in self.live {
            connection.forward?.heal()
            connection.back?.heal()
        }
    }

    func heal(_ from: VirtualSite, _ to: VirtualSite) {
        self.cuts.remove(Path(from: from, to: to))
        for connection in self.live {
            for pipe in [connection.forward, connection.back] where pipe?.from == from && pipe?.to == to {
                pipe?.heal()
            }
        }
    }

    /// The open connections.
    var live: [VirtualConnection] {
        self.connections.removeAll(where: \.isOver)
        return self.connections
    }

    // MARK: Connections

    func listen(
        at address: SocketAddress,
        site: VirtualSite,
        loop: @escaping () -> VirtualLoop,
        initialize: @escaping (VirtualChannel) throws -> Void
    ) {
        self.listeners["\(address)"] = Listener(site: site, loop: loop, address: address, initialize: initialize)
    }

    func stopListening(at address: SocketAddress) {
        self.listeners["\(address)"] = nil
    }

    /// Removes the listeners of a process that has ended, and breaks its connections. Their other ends receive a reset
    /// if `notifiesPeers` is true, and otherwise nothing.
    func end(_ site: VirtualSite, notifiesPeers: Bool) {
        self.listeners = self.listeners.filter { $0.value.site != site }
        for connection in self.live where connection.initiator == site || connection.acceptor == site {
            connection.reset(
                initiator: notifiesPeers && connection.initiator != site,
                acceptor: notifiesPeers && connection.acceptor != site
            )
        }
    }

    /// Opens a connection. Must be called on the initiator's loop.
    func connect(
        from site: VirtualSite,
        address: SocketAddress,
        loop: VirtualLoop,
        to acceptor: SocketAddress,
        timeout: TimeAmount,
        initialize: @escaping (VirtualChannel) throws -> Void
    ) -> EventLoopFuture<any Channel> {
        let promise = loop.makePromise(of: (any Channel).self)
        let isDone = Flag()
        let giveUp = {
            guard isDone.set() else { return }
            promise.fail(ChannelError.connectTimeout(timeout))
        }
        let end = self.time.now + UInt64(timeout.nanoseconds)
        self.time.plan(at: end, on: loop, onDropped: giveUp, giveUp)
        let half = 0...self.delayMaxMilliseconds
        // The SYN and its response.
        self.time.plan(at: self.time.now + self.random(half)) {
            guard let host = self.site(of: acceptor), !self.isPartitioned(site, host), !self.isPartitioned(host, site)
            else { return }
            guard let listener = self.listeners["\(acceptor)"] else {
                self.time.plan(at: self.time.now + self.random(half), on: loop) {
                    guard isDone.set() else { return }
                    promise.fail(IOError(errnoCode: 111, reason: "connect"))
                }
                return
            }
            self.accept(listener, from: site, address: address, loop: loop, initialize, promise, isDone)
        }
        return promise.futureResult
    }

    private final class Flag {
        private var isSet = false

        /// Sets the flag, and returns true if it was not already set.
        func set() -> Bool {
            defer { self.isSet = true }
            return !self.isSet
        }
    }

    private func accept(
        _ listener: Listener,
        from site: VirtualSite,
        address: SocketAddress,
        loop: VirtualLoop,
        _ initialize: @escaping (VirtualChannel) throws -> Void,
        _ promise: EventLoopPromise<any Channel>,
        _ isDone: Flag
    ) {
        let acceptor = self.makeChannel(listener.loop(), local: listener.address, remote: address)
        let initiator = self.makeChannel(loop, local: address, remote: listener.address)
        if case .client(let client) = site { self.onClientAccepted?(client, acceptor) }
        let connection = VirtualConnection(initiator: site, acceptor: listener.site, network: self)
        self.connections.append(connection)
        connection.forward = self.makePipe(site, listener.site, connection, initiator, acceptor)
        connection.back = self.makePipe(listener.site, site, connection, acceptor, initiator)
        self.time.plan(at: self.time.now, on: acceptor.loop) {
            do {
                try listener.initialize(acceptor)
                acceptor.activate()
            } catch {
                acceptor.close0(error: error, mode: .all, promise: nil)
            }
        }
        self.time.plan(at: self.time.now + self.random(0...self.delayMaxMilliseconds), on: loop) {
            guard isDone.set() else { return initiator.close0(error: ChannelError.eof, mode: .all, promise: nil) }
            do {
                try initialize(initiator)
                initiator.activate()
                promise.succeed(initiator)
            } catch {
                initiator.close0(error: error, mode: .all, promise: nil)
                promise.fail(error)
            }
        }
    }

    private func makeChannel(_ loop: VirtualLoop, local: SocketAddress, remote: SocketAddress) -> VirtualChannel {
        let channel = VirtualChannel(
            loop: loop,
            local: local,
            remote: remote,
            readBytesMax: [self.readBytesMin, 300, 64 << 10][Int.random(in: 0..<3, using: &self.generator)],
            unsentBytesMax: [256, 4 << 10, 256 << 10][Int.random(in: 0..<3, using: &self.generator)]
        )
        self.channels.append(channel)
        return channel
    }

    /// Drops all references at the end of the run.
    func end() {
        for channel in self.channels { channel.abandon() }
        self.channels = []
        self.connections = []
        self.listeners = [:]
    }

    private func makePipe(
        _ from: VirtualSite,
        _ to: VirtualSite,
        _ connection: VirtualConnection,
        _ source: VirtualChannel,
        _ target: VirtualChannel
    ) -> VirtualPipe {
        var most = Double.random(in: 0.1...self.delayMaxMilliseconds, using: &self.generator)
        if case .node = from, case .node = to {} else if self.areClientsNear { most = min(most, 0.1) }
        let pipe = VirtualPipe(
            from: from,
            to: to,
            network: self,
            connection: connection,
            windowBytes: self.windowBytes,
            delayMilliseconds: (most / 10)...most
        )
        pipe.source = source
        pipe.target = target
        source.pipe = pipe
        target.inboundPipe = pipe
        return pipe
    }

    // MARK: Addresses

    static func address(ofNode index: Int, port: Int) throws -> SocketAddress {
        try SocketAddress(ipAddress: "127.0.0.\(index + 1)", port: port)
    }

    /// Maps the host number in an IP address to the index of the node that uses the address. A missing entry means that
    /// the host number is the index.
    var addressNodes: [Int: Int] = [:]

    private func site(of address: SocketAddress) -> VirtualSite? {
        address.ipAddress?.split(separator: ".").last.flatMap { Int($0) }.map {
            .node(self.addressNodes[$0 - 1] ?? $0 - 1)
        }
    }
}

/// Makes a node's links over the simulated network. The simulation's only thread owns it.
struct VirtualTransport: LinkTransport, @unchecked Sendable {
    let network: VirtualNetwork
    let loop: VirtualLoop
    let site: VirtualSite
    let address: SocketAddress

    func listen(
        host: String,
        port: Int,
        initialize: @escaping @Sendable (any Channel) throws -> Void
    ) -> EventLoopFuture<any Channel> {
        self.network.listen(at: self.address, site: self.site, loop: { self.loop }, initialize: initialize)
        let channel = VirtualChannel(
            loop: self.loop,
            local: self.address,
            remote: self.address,
            readBytesMax: 1,
            unsentBytesMax: 1
        )
        return self.loop.makeSucceededFuture(channel)
    }

    func connect(
        to address: SocketAddress,
        timeout: TimeAmount,
        initialize: @escaping @Sendable (any Channel) throws -> Void
    ) -> EventLoopFuture<any Channel> {
        self.network.connect(
            from: self.site,
            address: self.address,
            loop: self.loop,
            to: address,
            timeout: timeout,
            initialize: initialize
        )
    }
}
