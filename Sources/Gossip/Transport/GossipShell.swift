internal import Logging
internal import NIOCore
internal import NIOPosix
internal import Support

/// Carries out the core's directives with sockets, timers, DNS lookups and logging. Owned by the gossip event loop.
final class GossipShell {
    let loop: any EventLoop
    let configuration: GossipConfiguration
    private let onEvent: @Sendable (MembershipEvent) -> Void
    private let bindAddress: NodeAddress
    var logger: Logger { self.configuration.logger }

    /// nil until the sockets are open and the node knows its own address.
    private(set) var core: GossipCore?
    private var sockets: GossipSockets?
    private var datagrams: (any Channel)?
    private var timer: (deadline: NIODeadline, task: Scheduled<Void>)?
    private var leaves: [EventLoopPromise<Void>] = []
    private(set) var isClosed = false

    var rememberedState = RememberedMemberState()
    private var inbound = StreamAdmission()
    private var hasLoggedPublicAddress = false
    /// The rate limits for log lines, by kind of notice.
    var noticeLines: [String: WindowedRateLimit] = [:]
    /// The rate limit for log lines about members.
    var memberLines = WindowedRateLimit(limit: 500, in: .seconds(10))
    /// The shell's counters, which supplement the core's.
    var counted = GossipStatistics()
    /// The label and the keys that are in force.
    var sealing: Sealing
    var keyMismatches: KeyMismatches = KeyMismatches(now: .now())
    /// The nonces of received packets, to recognise duplicates.
    var nonces = NonceWindow()
    var generator = SystemRandomNumberGenerator()
    /// The number of queued or running key operations, and the completion of the last one.
    var keyOperations = 0
    var lastKeyOperation: EventLoopFuture<Void>?
    /// This node's query, while it awaits responses.
    var keyQuery: PendingKeyQuery?

    init(
        _ configuration: GossipConfiguration,
        bindAddress: NodeAddress,
        loop: any EventLoop,
        onEvent: @escaping @Sendable (MembershipEvent) -> Void
    ) {
        self.configuration = configuration
        self.bindAddress = bindAddress
        self.loop = loop
        self.onEvent = onEvent
        self.sealing = configuration.sealing
    }

    // MARK: Start and end

    func begin(_ sockets: GossipSockets, _ settings: GossipCore.Settings) {
        self.sockets = sockets
        self.datagrams = sockets.datagrams
        self.core = GossipCore(settings, now: .now())
        self.drive { $0.start(now: $1) }
    }

    func close() {
        guard !self.isClosed else { return }
        self.isClosed = true
        self.timer?.task.cancel()
        self.sockets?.streams.close(promise: nil)
        self.datagrams?.close(promise: nil)
        self.finishLeaves()
        self.failKeyQuery()
    }

    /// Completes when the leave has been announced.
    func leave() -> EventLoopFuture<Void> {
        let promise = self.loop.makePromise(of: Void.self)
        guard !self.isClosed, let phase = self.core?.phase, phase != .left, phase != .refused else {
            promise.succeed()
            return promise.futureResult
        }
        self.storeRememberedMembersNow()
        self.leaves.append(promise)
        self.drive { $0.leave(now: $1) }
        return promise.futureResult
    }

    private func finishLeaves() {
        for promise in self.leaves { promise.succeed() }
        self.leaves = []
    }

    var statistics: GossipStatistics {
        (self.core?.statistics ?? GossipStatistics()).adding(shell: self.counted)
    }

    // MARK: The core

    /// Gives the core one input, carries out its directives, and sets the timer anew.
    func drive(_ body: (inout GossipCore, NIODeadline) -> [Directive]) {
        guard self.core != nil, !self.isClosed else { return }
        let now = NIODeadline.now()
        let directives = self.core.modify { body(&$0, now) } ?? []
        var hasWritten = false
        for directive in directives { self.execute(directive, &hasWritten) }
        if hasWritten { self.datagrams?.flush() }
        self.setTimer()
        self.storeRememberedMembers()
    }

    private func execute(_ directive: Directive, _ hasWritten: inout Bool) {
        switch directive {
        case .send(let bytes, let address):
            guard let target = self.reachable(address) else { return }
            self.datagrams?.write(
                AddressedEnvelope(remoteAddress: target, data: ByteBuffer(bytes: self.seal(packet: bytes))),
                promise: nil
            )
            hasWritten = true
        case .open(let id, let address, let bytes, let timeout):
            self.open(id, address, bytes, timeout)
        case .resolve(let index): self.resolve(index)
        case .event(let event):
            self.log(event)
            self.onEvent(event)
        case .notice(let notice): self.log(notice)
        case .serf(let directive): self.execute(directive)
        case .leaveFinished: self.finishLeaves()
        }
    }

    private func setTimer() {
        guard let deadline = self.core?.nextDeadline, deadline != self.timer?.deadline else { return }
        self.timer?.task.cancel()
        self.timer = nil
        guard deadline != .distantFuture else { return }
        let task = self.loop.assumeIsolated().scheduleTask(deadline: deadline) {
            self.timer = nil
            self.drive { $0.onTimer(now: $1) }
        }
        self.timer = (deadline, task)
    }

    private func resolve(_ index: Int) {
        guard self.configuration.seeds.indices.contains(index) else { return }
        let seed = self.configuration.seeds[index]
        Resolver.resolve(seed.host, port: UInt16(clamping: seed.port), on: self.loop).assumeIsolated().whenSuccess {
            outcome in
            let usable = self.bindAddress.usable(of: outcome)
            self.drive { $0.onResolved(seed: index, usable, now: $1) }
        }
    }

    /// Converts an address to the form that the socket needs, which for an IPv6 socket means mapping IPv4 addresses.
    /// Returns nil if the socket cannot reach the address.
    private func reachable(_ address: NodeAddress) -> SocketAddress? {
        switch (self.bindAddress.isIPv4, address.isIPv4) {
        case (true, false): nil
        case (false, true):
            try? SocketAddress(
                packedIPAddress: ByteBuffer(bytes: [UInt8](repeating: 0, count: 10) + [0xff, 0xff] + address.bytes),
                port: Int(address.port)
            )
        default: address.socketAddress
        }
    }

    // MARK: Datagrams

    func received(_ bytes: [UInt8], from remote: SocketAddress) {
        guard let source = NodeAddress(remote), self.isAllowed(source),
            let packet = self.open(packet: bytes, from: source)
        else { return }
        self.drive { $0.onPacket(packet, from: source, now: $1) }
    }

    func datagramError(_ error: any Error) {
        self.logger.debug("gossip: UDP socket error", metadata: ["error": "\(Self.reason(error))"])
    }

    func breakDatagrams() {
        self.datagrams?.close(promise: nil)
    }

    /// Reopens the UDP socket. Some send errors, such as a network that is down, close the channel.
    func datagramsClosed(_ channel: any Channel) {
        guard !self.isClosed, let current = self.datagrams, current === channel, let port = self.sockets?.port else {
            return
        }
        self.datagrams = nil
        self.reopenDatagrams(port)
    }

    private func reopenDatagrams(_ port: Int) {
        guard !self.isClosed else { return }
        let shell = NIOLoopBound(self, eventLoop: self.loop)
        GossipSockets.bindDatagrams(self.bindAddress, port: port, shell: shell, loop: self.loop).assumeIsolated()
            .whenComplete { result in
                switch result {
                case .success(let channel):
                    if self.isClosed { channel.close(promise: nil) } else { self.datagrams = channel }
                case .failure(let error):
                    self.logger.warning("gossip: cannot reopen the UDP socket: \(Self.reason(error))")
                    self.loop.assumeIsolated().scheduleTask(in: .milliseconds(500)) { self.reopenDatagrams(port) }
                }
            }
    }

    /// Without a cluster key anyone can impersonate a member, so only loopback and private addresses are accepted.
    private func isAllowed(_ source: NodeAddress) -> Bool {
        if self.core?.isAllowed(source) ?? source.isPrivate { return true }
        self.counted.publicAddressesDropped += 1
        if !self.hasLoggedPublicAddress {
            self.hasLoggedPublicAddress = true
            self.logger.warning(
                "gossip: dropped traffic from a public address; set --cluster-key-file or --cluster-secret to allow public addresses",
                metadata: ["source": "\(source)"]
            )
        }
        return false
    }

    // MARK: Streams

    var streamTimeout: TimeAmount { self.configuration.profile.streamTimeout }

    /// - Returns: The source of the stream, or nil if it is refused. `streamClosed` must follow for an accepted one.
    func admit(_ remote: SocketAddress?) -> NodeAddress? {
        guard !self.isClosed, self.core != nil, let source = remote.flatMap({ NodeAddress($0) }),
            self.isAllowed(source)
        else { return nil }
        guard self.inbound.open(source) else {
            self.counted.streamsRefused += 1
            self.logRefusedStream(from: source)
            return nil
        }
        self.counted.streamsAccepted += 1
        return source
    }

    func streamClosed(_ source: NodeAddress) {
        self.inbound.close(source)
    }

    /// - Returns: Whether the streams are within their limits of memory.
    func streamBytesChanged(_ source: NodeAddress, by count: Int) -> Bool {
        self.inbound.hold(source, count)
    }

    func received(_ message: GossipMessage, from source: NodeAddress) -> [UInt8]? {
        var response: [UInt8]?
        self.drive { core, now in
            let result = core.onStreamMessage(message, from: source, now: now)
            response = result.response
            return result.directives
        }
        return response
    }

    private func open(_ id: StreamID, _ address: NodeAddress, _ bytes: [UInt8], _ timeout: TimeAmount) {
        let handler = OutboundStreamHandler(shell: self, address: address, bytes: bytes) { outcome in
            switch outcome {
            case .success: self.keyMismatches.onResponse(from: address)
            case .failure(.unreachable): self.keyMismatches.onUnreachable(address)
            case .failure(.refused): break
            }
            self.drive { $0.onStream(id, outcome, now: $1) }
        }
        guard let target = self.reachable(address) else {
            // Deferred, since the core must not be called while its directives are being carried out.
            self.loop.assumeIsolated().execute {
                handler.end(.failure(.unreachable("no route to this address family")))
            }
            return
        }
        let bound = NIOLoopBound(handler, eventLoop: self.loop)
        let deadline = self.loop.assumeIsolated().scheduleTask(in: timeout) {
            handler.end(.failure(.unreachable("no response within \(timeout.nanoseconds / 1_000_000) ms")))
        }
        ClientBootstrap(group: self.loop)
            .connectTimeout(timeout)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(bound.value)
                }
            }
            .connect(to: target).assumeIsolated().whenComplete { result in
                switch result {
                case .success(let channel):
                    self.loop.assumeIsolated().scheduleTask(in: timeout) { channel.close(promise: nil) }
                    channel.closeFuture.assumeIsolated().whenComplete { _ in deadline.cancel() }
                case .failure(let error):
                    deadline.cancel()
                    handler.end(.failure(.unreachable(Self.reason(error))))
                }
            }
    }

    private static func reason(_ error: any Error) -> String {
        if let error = error as? IOError { return error.plainReason }
        if case ChannelError.connectTimeout = error { return "connection timed out" }
        return plainDescription(of: error)
    }
}

@available(*, unavailable)
extension GossipShell: Sendable {}

extension Optional {
    /// Changes the value in place, if there is one.
    fileprivate mutating func modify<Outcome>(_ body: (inout Wrapped) -> Outcome) -> Outcome? {
        guard var value = self.take() else { return nil }
        defer { self = value }
        return body(&value)
    }
}
