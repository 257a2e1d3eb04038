import Gossip
import NIOCore
import NIOPosix
import NIOSSL
import Synchronization
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Secured links over real sockets", .serialized)
struct LinkHandshakeTests {
    private static let keys: [KeyRing.Key] = (1...3).compactMap {
        KeyRing.Key(bytes: [UInt8](repeating: UInt8($0), count: 32))
    }

    /// Returns credentials with the entries of `keys` at these indexes, in this order.
    private static func credentials(_ numbers: [Int]) throws -> LinkCredentials {
        var ring = KeyRing(Self.keys[numbers[0]])
        for number in numbers.dropFirst() { try ring.add(Self.keys[number]) }
        return try LinkCredentials(keys: ring)
    }

    /// Two nodes; `a`'s link to `b` goes through a proxy.
    private struct Pair {
        let a: RunningNode
        let b: RunningNode
        let proxy: PartitioningProxy
        let logs: (a: LogLines, b: LogLines)

        static func run(
            _ first: LinkCredentials,
            _ second: LinkCredentials,
            _ body: (Pair) async throws -> Void
        ) async throws {
            let logs = (a: LogLines(), b: LogLines())
            let a = try await RunningNode.start("a", log: logs.a) {
                $0.credentials = first
                $0.compressionLevel = nil
            }
            let b = try await RunningNode.start("b", log: logs.b) {
                $0.credentials = second
                $0.compressionLevel = nil
            }
            let proxy = PartitioningProxy(target: b.address)
            try await a.meet("b", at: proxy.start())
            // The link from `b` does not matter: `a` is not at the address that `b` has.
            try await b.meet("a", at: SocketAddress(ipAddress: "127.0.0.1", port: 1))
            try await body(Pair(a: a, b: b, proxy: proxy, logs: logs))
            proxy.stop()
            try await a.stop()
            try await b.stop()
        }

        func send(_ number: UInt64) async throws {
            var records = ByteBuffer()
            TestRecord.append(number: number, qos: 1, to: &records)
            try await self.a.publish(records, count: 1, to: "b")
        }

        /// Waits until a's log contains `first` and b's contains `second`, and checks that the link is down.
        func expectLogs(_ first: String, _ second: String) async throws {
            #expect(try await self.a.wait { _, _ in self.logs.a.contains(first) }, "\(self.logs.a.lines)")
            #expect(try await self.b.wait { _, _ in self.logs.b.contains(second) }, "\(self.logs.b.lines)")
            #expect(try await self.a.statistics().first?.isUp == false)
            #expect(try await self.b.statistics().first?.isIncomingUp == false)
        }
    }

    @Test(
        "link traffic is readable in transit without a cluster key, and unreadable with one",
        arguments: [false, true]
    )
    func secrecy(hasKey: Bool) async throws {
        let credentials = hasKey ? try Self.credentials([0]) : .none
        try await Pair.run(credentials, credentials) { pair in
            var records = ByteBuffer()
            TestRecord.append(topic: "plant/secret", qos: 1, payload: "temperature".utf8, to: &records)
            try await pair.a.publish(records, count: 1, to: "b")
            #expect(try await pair.b.wait { seen, _ in seen.messages == 1 })
            #expect(pair.proxy.byteCount > 100)
            for text in ["plant/secret", "temperature", "DNLK"] { #expect(pair.proxy.hasSeen(text) == !hasKey) }
            #expect(pair.logs.a.contains("protection=\(hasKey ? "key " + Self.keys[0].fingerprint : "none")"))
        }
    }

    @Test(
        "a link comes up if the two nodes have any cluster key in common",
        arguments: [([0], [0]), ([1, 0], [0]), ([0], [1, 0]), ([1, 0], [2, 0]), ([2, 1, 0], [0])]
    )
    func keysInCommon(own: [Int], other: [Int]) async throws {
        let (first, second) = (try Self.credentials(own), try Self.credentials(other))
        try await Pair.run(first, second) { pair in
            let isUp = try await pair.a.wait { _, statistics in statistics.first?.isUp == true }
            #expect(isUp)
            #expect(!pair.logs.a.contains("refused or closed"))
        }
    }

    @Test("key rotation leaves an open link alone, and the next link uses the new key")
    func rotation() async throws {
        try await Pair.run(Self.credentials([0]), Self.credentials([0])) { pair in
            #expect(try await pair.a.wait { _, statistics in statistics.first?.isUp == true })
            // Add, use and remove a key, at one node after the other.
            let steps = [([0], [0, 1]), ([1, 0], [0, 1]), ([1, 0], [1, 0]), ([1, 0], [1]), ([1], [1])]
            for (index, (own, other)) in steps.enumerated() {
                for (node, numbers) in [(pair.a, own), (pair.b, other)] {
                    let credentials = try Self.credentials(numbers)
                    try await node.run { _, hub in hub.credentials = credentials }
                }
                let sent = index + 1
                try await pair.send(UInt64(sent))
                #expect(try await pair.b.wait { seen, _ in seen.messages == sent })
                #expect(try await pair.a.statistics().first?.connects == UInt64(sent))
                pair.proxy.dropConnections()
                let isUp = try await pair.a.wait { _, statistics in
                    statistics.first?.isUp == true && statistics.first?.connects == UInt64(sent + 1)
                }
                #expect(isUp)
            }
            #expect(try await pair.b.seen().numbers.map(\.number) == [1, 2, 3, 4, 5])
            #expect(pair.logs.a.contains("protection=key \(Self.keys[1].fingerprint)"))
        }
    }

    @Test("nodes with different keys do not link, and each logs the reason once")
    func wrongKey() async throws {
        try await Pair.run(Self.credentials([0, 1]), Self.credentials([2])) { pair in
            let names = [0, 1].map { "key \(Self.keys[$0].fingerprint)" }.joined(separator: ", ")
            try await pair.expectLogs(
                "the peer does not have \(names); give both nodes the same --cluster-key-file or --cluster-secret",
                "the initiator tried a cluster key that this node does not have"
            )

            #expect(try await pair.b.run { _, hub in hub.failures.count } >= 2)
            #expect(pair.logs.a.lines(with: "does not have").count == 1)
            #expect(pair.logs.b.lines(with: "does not have").count == 1)
        }
    }

    @Test("if only one of two nodes has a cluster key, both log why their link fails", arguments: [true, false])
    func oneSide(isInitiator: Bool) async throws {
        let (key, none) = (try Self.credentials([0]), LinkCredentials.none)
        try await Pair.run(isInitiator ? key : none, isInitiator ? none : key) { pair in
            try await pair.expectLogs(
                isInitiator
                    ? "the peer closed the connection during the handshake; check that it has the same --cluster-key-file"
                    : "closed the connection without responding; if it uses a cluster key",
                isInitiator
                    ? "the initiator uses a cluster key or link certificates, but this node has neither"
                    : "this node requires a cluster key, but the initiator has none"
            )
        }
    }

    @Test("nodes with link certificates link only if each has a valid certificate from a CA that the other trusts")
    func certificates() async throws {
        try await TestCertificates.run { certificates in
            let outsiders = TestCertificates(
                directory: certificates.directory,
                ca: try TestCertificates.makeCA("strangers")
            )
            let first = try certificates.linkFiles("a")
            let second = try LinkCredentials(certificates: certificates.linkFiles("b"))
            let own = try LinkCredentials(certificates: first)
            try await Pair.run(own, second) { pair in
                try await pair.send(1)
                #expect(try await pair.b.wait { seen, _ in seen.messages == 1 })
                #expect(!pair.proxy.hasSeen("DNLK"))
                #expect(pair.logs.a.contains("protection=certificate"))
            }
            let outsider = try LinkCredentials(certificates: outsiders.linkFiles("stranger"))
            try await Pair.run(outsider, second) { pair in
                try await pair.expectLogs(
                    "is not signed by a CA in --link-tls-ca",
                    "rejected this node's certificate"
                )
            }
            // This initiator accepts the acceptor's certificate, but its own is from another CA.
            var half = try outsiders.linkFiles("half")
            half.ca = first.ca
            try await Pair.run(LinkCredentials(certificates: half), second) { pair in
                try await pair.expectLogs(
                    "rejected this node's certificate",
                    "is not signed by a CA in --link-tls-ca"
                )
            }
            let late = try certificates.linkFiles("late", daysLeft: -1)
            try await Pair.run(own, LinkCredentials(certificates: late)) { pair in
                try await pair.expectLogs("has expired or is not signed by a CA", "rejected this node's certificate")
            }
            try await Pair.run(Self.credentials([0]), own) { pair in
                try await pair.expectLogs("does not use a cluster key for links", "does not use link certificates")
            }
            try await Pair.run(own, Self.credentials([0])) { pair in
                try await pair.expectLogs("does not use link certificates", "does not use a cluster key for links")
            }
        }
    }

    // MARK: Unauthenticated peers

    @Test("a peer that sends valid link frames without the cluster key gets no response, and the frames are ignored")
    func validFramesWithoutKey() async throws {
        let log = LogLines()
        let credentials = try Self.credentials([0])
        let node = try await RunningNode.start("a", log: log) { $0.credentials = credentials }
        try await node.meet("b", at: SocketAddress(ipAddress: "127.0.0.1", port: 1))
        let hello = LinkHello(origin: "b", originEpoch: 1, target: "a", targetEpoch: 1, stream: 1)
        var bytes = ByteBuffer()
        LinkFrame.hello(hello).encode(into: &bytes)
        LinkFrame.position(nextSequence: 1).encode(into: &bytes)
        LinkFrame.publish(TestRecord.batch([(1, 1)])).encode(into: &bytes)
        LinkFrame.tableDelta(firstSequence: 1, changes: [TableChange(filter: Array("#".utf8), interest: 2)]).encode(
            into: &bytes
        )
        let outsider = try await UnauthenticatedPeer.connect(to: node.address, sending: bytes)
        try await outsider.channel.closeFuture.get()
        #expect(outsider.received == 0)
        #expect(try await node.wait { _, _ in log.contains("a cluster key, but the initiator has none") })
        let statistics = try #require(try await node.statistics().first)
        #expect(!statistics.isIncomingUp && statistics.tableSequence == 0 && statistics.messagesReceived == 0)
        #expect(try await node.seen().messages == 0)
        #expect(try await node.run { _, hub in hub.handshakes.open } == 0)
        try await node.stop()
    }

    @Test("a peer that connects over TLS without the cluster key gets no response to its link hello")
    func unauthenticatedPeerInTLS() async throws {
        let credentials = try Self.credentials([0])
        let node = try await RunningNode.start("a") { $0.credentials = credentials }
        try await node.meet("b", at: SocketAddress(ipAddress: "127.0.0.1", port: 1))
        var bytes = ByteBuffer()
        LinkFrame.hello(
            LinkHello(origin: "b", originEpoch: 1, target: "a", targetEpoch: 1, stream: 1)
        ).encode(into: &bytes)
        // The key's identity appears in every handshake, so it is not secret.
        var guessing = TLSConfiguration.makePreSharedKeyConfiguration()
        guessing.maximumTLSVersion = .tlsv12
        guessing.minimumTLSVersion = .tlsv12
        guessing.cipherSuites = LinkCredentials.suite
        let identity = LinkCredentials.identity(of: Self.keys[0])
        guessing.pskClientProvider = { _ in
            PSKClientIdentityResponse(key: NIOSSLSecureBytes([UInt8](repeating: 1, count: 32)), identity: identity)
        }
        var plain = TLSConfiguration.makeClientConfiguration()
        plain.certificateVerification = .none
        for configuration in [guessing, plain] {
            let context = try NIOSSLContext(configuration: configuration)
            let outsider = try await UnauthenticatedPeer.connect(to: node.address, sending: bytes, context)
            try await outsider.channel.closeFuture.get()
            #expect(outsider.received == 0)
        }
        #expect(try await node.statistics().first?.isIncomingUp == false)
        #expect(try await node.run { _, hub in hub.handshakes.open } == 0)
        try await node.stop()
    }

    @Test("unauthenticated link connections are limited in number, and a member can still link afterwards")
    func manyUnauthenticatedPeers() async throws {
        let credentials = try Self.credentials([0])
        let log = LogLines()
        let node = try await RunningNode.start("a", log: log) {
            $0.credentials = credentials
            $0.handshakesPerAddressMax = 3
        }
        var outsiders: [UnauthenticatedPeer] = []
        for count in 1...3 {
            outsiders.append(try await UnauthenticatedPeer.connect(to: node.address, sending: ByteBuffer()))
            #expect(try await node.reaches(handshakes: count))
        }
        try await UnauthenticatedPeer.connect(to: node.address, sending: ByteBuffer()).channel.closeFuture.get()
        #expect(log.contains("too many unauthenticated connections"))
        for outsider in outsiders { try await outsider.channel.close() }
        #expect(try await node.reaches(handshakes: 0))
        // A member's established link does not count as unauthenticated.
        let member = try await RunningNode.start("b") { $0.credentials = credentials }
        try await node.meet("b", at: member.address)
        try await member.meet("a", at: node.address)
        #expect(try await member.wait { _, statistics in statistics.first?.isUp == true })
        #expect(try await node.reaches(handshakes: 0))
        try await node.stop()
        try await member.stop()
    }

    @Test("a link connection that stalls at any point of the handshake is closed", arguments: [0, 1, 60])
    func idleUnauthenticatedPeer(count: Int) async throws {
        let credentials = try Self.credentials([0])
        let node = try await RunningNode.start("a") {
            $0.credentials = credentials
            $0.helloTimeout = .milliseconds(200)
        }
        // A handshake record that claims more bytes than follow.
        let beginning = ByteBuffer(bytes: ([22, 3, 1, 2, 0] + [UInt8](repeating: 0, count: 60)).prefix(count))
        let outsider = try await UnauthenticatedPeer.connect(to: node.address, sending: beginning)
        try await outsider.channel.closeFuture.get()
        #expect(outsider.received == 0)
        #expect(try await node.reaches(handshakes: 0))
        try await node.stop()
    }

    @Test(
        "links to public addresses are allowed only with credentials such as a cluster key",
        arguments: [false, true]
    )
    func publicAddress(hasKey: Bool) async throws {
        let credentials = hasKey ? try Self.credentials([0]) : .none
        let node = try await RunningNode.start("a") { $0.credentials = credentials }
        let address = try SocketAddress(ipAddress: "203.0.113.9", port: 7_947)
        let mayConnect = try await node.run { _, hub in hub.mayConnect(to: address) }
        #expect(mayConnect == hasKey)
        try await node.stop()
    }
}

/// A connection from a process that is not a member.
private final class UnauthenticatedPeer: ChannelInboundHandler, Sendable {
    typealias InboundIn = ByteBuffer

    private let bytes = Mutex(0)
    private let connected = Mutex<(any Channel)?>(nil)

    /// The number of bytes received, after decryption if TLS is used.
    var received: Int { self.bytes.withLock { $0 } }

    var channel: any Channel {
        get throws { try #require(self.connected.withLock { $0 }) }
    }

    static func connect(
        to address: SocketAddress,
        sending bytes: ByteBuffer,
        _ context: NIOSSLContext? = nil
    ) async throws -> UnauthenticatedPeer {
        let outsider = UnauthenticatedPeer()
        let channel = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    if let context {
                        let handler = try NIOSSLClientHandler(context: context, serverHostname: nil)
                        try channel.pipeline.syncOperations.addHandler(handler)
                    }
                    try channel.pipeline.syncOperations.addHandler(outsider)
                }
            }
            .connect(to: address).get()
        outsider.connected.withLock { $0 = channel }
        // With TLS, the write fails if the handshake did not complete.
        if bytes.readableBytes > 0 { channel.writeAndFlush(bytes, promise: nil) }
        return outsider
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let count = self.unwrapInboundIn(data).readableBytes
        self.bytes.withLock { $0 += count }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        context.close(promise: nil)
    }
}

extension RunningNode {
    /// Waits until this many unauthenticated connections are open.
    fileprivate func reaches(handshakes: Int) async throws -> Bool {
        try await self.waitForHub { $0.handshakes.open == handshakes }
    }
}
