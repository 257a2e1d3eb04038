import LocalBroker
import NIOCore
import NIOPosix
import Synchronization
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Links over real sockets", .serialized)
struct LinkShellTests {
    /// Starts two nodes. The link from `a` to `b` goes through a proxy that can reset it.
    func pair(
        configure: @Sendable @escaping (inout LinkConfiguration) -> Void = { _ in }
    ) async throws -> (a: RunningNode, b: RunningNode, proxy: PartitioningProxy) {
        let a = try await RunningNode.start("a", configure: configure)
        let b = try await RunningNode.start("b", configure: configure)
        let proxy = PartitioningProxy(target: b.address)
        let address = try await proxy.start()
        try await a.meet("b", at: address)
        try await b.meet("a", at: a.address)
        return (a, b, proxy)
    }

    @Test(
        "QoS 1 and 2 messages arrive once and in order across repeated link resets, with or without compression",
        arguments: [1 as Int32, nil]
    )
    func resets(level: Int32?) async throws {
        let (a, b, proxy) = try await self.pair { $0.compressionLevel = level }
        let total: UInt64 = TestEnvironment.scaled(20_000, full: 100_000)
        let perTick: UInt64 = 100
        var cuts = 0
        for first in stride(from: 0, to: total, by: Int(perTick)) {
            var records = ByteBuffer()
            for number in first..<(first + perTick) {
                TestRecord.append(number: number, qos: UInt8(1 + number % 2), to: &records)
            }
            try await a.publish(records, count: Int(perTick), to: "b")
            if first % 2_000 == 1_000 {
                proxy.dropConnections()
                cuts += 1
                // The next reset must hit an open connection, so wait until messages have arrived over the new one.
                #expect(try await b.wait { seen, _ in UInt64(seen.messages) >= first + perTick })
            }
        }
        #expect(try await b.wait { seen, _ in seen.messages >= Int(total) })
        #expect(try await a.wait { _, statistics in statistics.first?.queuedMessages == 0 })
        let numbers = try await b.seen().numbers.map(\.number)
        #expect(numbers == Array(0..<total))
        let statistics = try #require(try await a.statistics().first)
        #expect(cuts == Int(total / 2_000) && Int(statistics.connects) > cuts / 2)
        #expect(statistics.sender.acknowledged == total)
        #expect(statistics.sender.lost == 0)
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("a peer acknowledges messages only after storing them, and gets them once even if the link breaks meanwhile")
    func storing() async throws {
        let (a, b, proxy) = try await self.pair()
        try await b.run { node, _ in node.storesLater = true }
        try await a.publish(TestRecord.batch([(1, 1), (2, 2)]).records, count: 2, to: "b")
        #expect(try await b.wait { seen, _ in seen.messages == 2 })
        proxy.dropConnections()
        #expect(try await a.wait { _, statistics in statistics.first?.connects == 2 })
        #expect(try await b.wait { _, statistics in statistics.first?.duplicatesDropped == 2 })
        #expect(try await a.seen().finished["b"] == nil)
        try await b.run { node, _ in
            for stored in node.unstored { stored() }
        }
        #expect(
            try await a.wait { seen, statistics in seen.finished["b"] == 2 && statistics.first?.queuedMessages == 0 }
        )
        #expect(try await b.seen().messages == 2)
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("control messages arrive once and keep their position among published messages across link resets")
    func controls() async throws {
        let (a, b, proxy) = try await self.pair()
        let rounds = 400
        for round in 0..<rounds {
            try await a.run { node, hub in
                guard let peer = node.peers["b"] else { return }
                for number in 0..<5 { TestRecord.append(number: UInt64(5 * round + number), qos: 1, to: &peer.pending) }
                peer.pendingCount += 5
                hub.send(control: ByteBuffer(string: "\(round)"), to: "b")
            }
            if round % 50 == 25 {
                proxy.dropConnections()
                #expect(try await b.wait { seen, _ in seen.controls.count > round - 20 })
            }
        }
        #expect(try await b.wait { seen, _ in seen.controls.count >= rounds })
        let seen = try await b.seen()
        #expect(seen.controls == (0..<rounds).map { "\($0) after \(5 * $0 + 5)" })
        #expect(seen.numbers.map(\.number) == Array(0..<UInt64(5 * rounds)))
        #expect(try await a.wait { seen, _ in seen.linkChanges.count >= 3 })
        let changes = try await a.seen().linkChanges
        #expect(changes.prefix(3) == ["+b", "-b", "+b"])
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test(
        "a restarted peer receives exactly the messages that it had not stored",
        arguments: [true, false]
    )
    func nextEpoch(wasStored: Bool) async throws {
        let a = try await RunningNode.start("a")
        let first = try await RunningNode.start("b")
        try await first.run { node, _ in node.storesLater = true }
        try await a.meet("b", at: first.address)
        try await first.meet("a", at: a.address)
        try await a.publish(TestRecord.batch([(1, 1), (2, 2)]).records, count: 2, to: "b")
        #expect(try await first.wait { seen, _ in seen.messages == 2 })
        let position = try #require(try await first.seen().position)
        #expect(position == PeerPosition(name: "a", epoch: 1, stream: position.stream, sequence: 2))
        try await a.run { _, hub in hub.memberDeparted(name: "b", epoch: 1) }
        #expect(try await a.seen().detached == ["b"])
        try await first.stop()
        let second = try await RunningNode.start("b", epoch: 2)
        if wasStored { try await second.run { _, hub in hub.restore(position) } }
        try await second.meet("a", at: a.address)
        try await a.meet("b", epoch: 2, at: second.address)
        try await a.publish(TestRecord.batch([(3, 1)]).records, count: 1, to: "b")
        let wanted: [UInt64] = wasStored ? [3] : [1, 2, 3]
        #expect(try await second.wait { seen, _ in seen.numbers.map(\.number) == wanted })
        // Publishers do not wait for messages that were for the peer before its restart.
        #expect(
            try await a.wait { seen, statistics in seen.finished["b"] == 1 && statistics.first?.queuedMessages == 0 }
        )
        try await a.stop()
        try await second.stop()
    }

    @Test("messages for persistent sessions on an unreachable peer are kept and delivered when the peer returns")
    func queuedForAbsentPeer() async throws {
        let a = try await RunningNode.start("a")
        let first = try await RunningNode.start("b")
        let persistent = 1 | TableChange.persistentBit
        try await first.run { _, hub in
            hub.ownTableChanged([
                TableChange(filter: Array("kept".utf8), interest: persistent),
                TableChange(filter: Array("passing".utf8), interest: 2),
            ])
        }
        try await a.meet("b", at: first.address)
        try await first.meet("a", at: a.address)
        #expect(try await a.wait { seen, _ in seen.routes["b"] == ["kept": persistent, "passing": 2] })
        try await a.run { _, hub in hub.memberDeparted(name: "b", epoch: 1) }
        #expect(try await a.seen().routes["b"] == ["kept": persistent])
        try await first.stop()
        for number in 1...3 {
            try await a.publish(TestRecord.batch([(UInt64(number), 1)]).records, count: 1, to: "b")
        }
        // If the peer fails again before its table arrives, its routes are unchanged.
        try await a.meet("b", epoch: 2, at: first.address)
        try await a.run { _, hub in hub.memberDeparted(name: "b", epoch: 2) }
        #expect(try await a.seen().routes["b"] == ["kept": persistent])
        let second = try await RunningNode.start("b", epoch: 3)
        try await second.run { _, hub in
            hub.ownTableChanged([TableChange(filter: Array("other".utf8), interest: 0)])
        }
        try await second.meet("a", at: a.address)
        try await a.meet("b", epoch: 3, at: second.address)
        #expect(try await second.wait { seen, _ in seen.numbers.map(\.number) == [1, 2, 3] })
        #expect(try await a.wait { seen, _ in seen.routes["b"] == ["other": 0] })
        #expect(try await a.seen().detached == [])
        try await a.stop()
        try await second.stop()
    }

    @Test("share group messages that a failed peer has not received are at once offered to other group members")
    func sharesOfThePeer() async throws {
        let a = try await RunningNode.start("a")
        let b = try await RunningNode.start("b")
        try await a.meet("b", at: b.address)
        try await b.meet("a", at: a.address)
        #expect(try await a.wait { seen, statistics in statistics.first?.isUp == true && seen.linked == ["b": true] })
        try await b.stop()
        #expect(try await a.wait { seen, _ in seen.linked == ["b": false] })
        var records = ByteBuffer()
        TestRecord.append(qos: 2, groups: ["$share/g/t", "$share/h/t"], payload: [1], to: &records)
        let bytes = records.readableBytes
        TestRecord.append(qos: 1, payload: [1], to: &records)
        try await a.publish(records, count: 2, to: "b")
        try await a.run { _, hub in hub.memberDeparted(name: "b", epoch: 1) }
        #expect(try await a.seen().redispatched == bytes)
        try await a.stop()
    }

    @Test("both ends of a compressed link count the same raw and compressed bytes")
    func counters() async throws {
        let (a, b, proxy) = try await self.pair()
        #expect(try await a.wait { _, statistics in statistics.first?.isUp == true })
        var telemetry = Telemetry(publishers: 10)
        for _ in 0..<100 {
            var records = ByteBuffer()
            for _ in 0..<32 { telemetry.append(qos: 0, to: &records) }
            try await a.publish(records, count: 32, to: "b")
        }
        #expect(try await b.wait { seen, _ in seen.messages == 3_200 })
        // A heartbeat may be sent between the two readings.
        #expect(
            try await eventually {
                let sent = try #require(try await a.statistics().first)
                let received = try #require(try await b.statistics().first)
                return received.bytesReceived == sent.bytesSent && received.bytesReceivedRaw == sent.bytesRaw
            }
        )
        let sent = try #require(try await a.statistics().first)
        #expect(sent.sender.sent == 3_200)
        #expect(sent.bytesSent < sent.bytesRaw / 6)
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("a link's status shows whether it is connected, and the reason if it is not")
    func states() async throws {
        let start = NIODeadline.now()
        let a = try await RunningNode.start("a")
        let b = try await RunningNode.start("b")
        try await a.meet("b", at: b.address)
        // The link is refused, because b does not know of a.
        #expect(
            try await a.wait { _, links in
                links.first?.state
                    == .connecting(reason: "refused: the acceptor does not know the initiator as a member yet")
                    && links.first?.isInSync == false
            }
        )
        try await b.meet("a", at: a.address)
        #expect(try await a.wait { _, links in links.first?.state == .connected })
        #expect(try await b.wait { _, links in links.first?.state == .connected })
        #expect(try await a.wait { _, links in links.first?.isInSync == true })
        try await a.run { _, hub in hub.ownTableChanged([TableChange(filter: Array("x".utf8), interest: 1)]) }
        let status = try await a.status()
        #expect(status.tableCount == 1 && status.tableSequence == 1 && status.tableDigest != 0)
        let link = try #require(status.links.first)
        #expect(link.age >= .zero && link.age <= NIODeadline.now() - start)
        #if os(Linux)
        let roundTrip = try #require(link.roundTripMicroseconds)
        #expect(roundTrip > 0 && .microseconds(Int64(roundTrip)) <= NIODeadline.now() - start)
        #endif
        #expect(Set(link.counters.map(\.name)).count == link.counters.count)
        try await b.stop()
        #expect(
            try await a.wait { _, links in
                guard case .connecting(.some) = links.first?.state else { return false }
                return links.first?.isUp == false
            }
        )
        let down = try #require(try await a.status().links.first)
        #expect(down.roundTripMicroseconds == nil && !down.isUp && !down.isInSync)
        try await a.stop()
    }

    @Test("if only one of two nodes can reach the other, both report their link as connecting and give the reason")
    func halfOpen() async throws {
        let a = try await RunningNode.start("a")
        let b = try await RunningNode.start("b")
        let nowhere = try SocketAddress(ipAddress: "127.0.0.1", port: 1)
        try await b.meet("a", at: nowhere)
        try await a.meet("b", at: b.address)
        let reason = "the peer has not opened its link to this node"
        #expect(try await a.wait { _, links in links.first?.state == .connecting(reason: reason) })
        #expect(try await b.wait { _, links in links.first?.state == .connecting(reason: "connection refused") })
        try await a.stop()
        try await b.stop()
    }

    @Test("without a cluster key, a node refuses to link to a member that has a public address")
    func publicAddress() async throws {
        let log = LogLines()
        let a = try await RunningNode.start("a", log: log)
        // The unspecified address counts as public. If the node connected to it anyway, it would reach only itself.
        let port = try #require(a.address.port)
        try await a.meet("b", at: try SocketAddress(ipAddress: "0.0.0.0", port: port))
        #expect(log.contains("peer has a public address"))
        guard case .unlinked(let reason) = try await a.status().links.first?.state else {
            Issue.record("a link to a public address is tried")
            return
        }
        #expect(reason.contains("public") && reason.contains("cluster key"))
        try await a.stop()
    }

    @Test(
        "a peer's copy of the subscription table catches up after 50,000 changes and a link reset"
    )
    func tables() async throws {
        let (a, b, proxy) = try await self.pair()
        try await a.run { _, hub in
            hub.ownTableChanged([TableChange(filter: Array("x/#".utf8), interest: 1)])
        }
        #expect(try await b.wait { seen, _ in seen.routes["a"] == ["x/#": 1] })
        #expect(try await a.wait { _, statistics in statistics.first?.tableAcknowledged == 1 })
        try await a.run { _, hub in
            // These changes are more than the table's log holds, so the peer needs a snapshot.
            for first in stride(from: 0, to: 50_000, by: 1_000) {
                hub.ownTableChanged(
                    (first..<(first + 1_000)).map { number in
                        TableChange(filter: Array("f\(number % 5_000)".utf8), interest: UInt8(number % 3))
                    }
                )
            }
            hub.ownTableChanged([TableChange(filter: Array("x/#".utf8), interest: nil)])
        }
        proxy.dropConnections()
        #expect(try await b.wait { seen, _ in seen.routes["a"]?.count == 5_000 && seen.routes["a"]?["x/#"] == nil })
        let own = try await a.run { _, hub in hub.ownTable.digest }
        #expect(try await b.statistics().first?.tableDigest == own)
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("when two nodes link, each receives the retained messages that only the other had")
    func retained() async throws {
        let a = try await RunningNode.start("a")
        let b = try await RunningNode.start("b")
        try await a.run { node, _ in node.retained = Set(0..<400) }
        try await b.run { node, _ in node.retained = Set(300..<600) }
        try await a.meet("b", at: b.address)
        try await b.meet("a", at: a.address)
        let all = Array(UInt64(0)..<600)
        #expect(try await a.wait { seen, _ in seen.retained == all })
        #expect(try await b.wait { seen, _ in seen.retained == all })
        // Each node had about a hundred parts to send, and must have let other tasks of its loop run between them. A
        // few parts per turn are allowed because, on a busy machine, the next part may be due before the task that
        // counts the turns.
        for node in [a, b] { #expect(try await node.seen().partsInTurnMax < 5) }
        try await a.stop()
        try await b.stop()
    }

    @Test("a peer is proven dead when its port refuses connections, and receives messages again after it restarts")
    func death() async throws {
        let (a, b, proxy) = try await self.pair()
        #expect(try await a.wait { _, statistics in statistics.first?.isUp == true })
        // A node that is stopped closes its links gracefully. Stopping the proxy simulates a crash instead.
        proxy.stop()
        #expect(try await a.wait { seen, _ in seen.dead.contains("b@1") })
        try await a.run { _, hub in hub.memberDeparted(name: "b", epoch: 1) }
        #expect(try await a.seen().detached == ["b"])
        let reborn = try await RunningNode.start("b", epoch: 2)
        try await a.meet("b", epoch: 2, at: reborn.address)
        try await reborn.meet("a", at: a.address)
        try await a.publish(TestRecord.batch([(1, 1)]).records, count: 1, to: "b")
        #expect(try await reborn.wait { seen, _ in seen.numbers.map(\.number) == [1] })
        try await a.stop()
        try await b.stop()
        try await reborn.stop()
    }

    @Test("a new boot epoch at a peer's address proves that the old process is dead")
    func peerRestart() async throws {
        let a = try await RunningNode.start("a")
        let b = try await RunningNode.start("b", epoch: 2)
        try await b.meet("a", at: a.address)
        try await a.meet("b", epoch: 1, at: b.address)
        #expect(try await a.wait { seen, _ in seen.dead.contains("b@1") })
        try await a.stop()
        try await b.stop()
    }

    @Test(
        "after briefly considering a peer gone, a node restores the peer's routes and loses none of the peer's messages"
    )
    func unseenPeer() async throws {
        let (a, b, proxy) = try await self.pair()
        try await a.run { _, hub in hub.ownTableChanged([TableChange(filter: Array("t".utf8), interest: 2)]) }
        try await a.publish(TestRecord.batch([(1, 1)]).records, count: 1, to: "b")
        #expect(try await b.wait { seen, _ in seen.messages == 1 && seen.routes["a"] == ["t": 2] })
        try await b.run { _, hub in hub.memberDeparted(name: "a", epoch: 1) }
        #expect(try await b.seen().routes["a"] == nil)
        try await a.publish(TestRecord.batch([(2, 1)]).records, count: 1, to: "b")
        try await b.meet("a", at: a.address)
        #expect(try await b.wait { seen, _ in seen.numbers.map(\.number) == [1, 2] && seen.routes["a"] == ["t": 2] })
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("a slow peer causes backpressure on QoS 1 publishers until it has caught up")
    func congestion() async throws {
        let a = try await RunningNode.start("a") { $0.sender.messagesMax = 1_000 }
        let b = try await RunningNode.start("b")
        try await a.meet("b", at: b.address)
        // b does not know a yet and refuses its link, so all messages wait.
        var records = ByteBuffer()
        for number in 0..<600 { TestRecord.append(number: UInt64(number), qos: 1, to: &records) }
        try await a.publish(records, count: 600, to: "b")
        #expect(try await a.wait { seen, _ in seen.congested == [true] })
        try await b.meet("a", at: a.address)
        #expect(try await a.wait { seen, _ in seen.congested == [true, false] })
        #expect(try await b.wait { seen, _ in seen.messages == 600 })
        try await a.stop()
        try await b.stop()
    }

    @Test("if a link to a member cannot be opened, backpressure ends after a timeout and the backlog is dropped")
    func unreachable() async throws {
        let a = try await RunningNode.start("a") {
            $0.sender.messagesMax = 1_000
            $0.stallMax = .milliseconds(300)
        }
        // b never hears of a, and refuses its link.
        let b = try await RunningNode.start("b")
        try await a.meet("b", at: b.address)
        var records = ByteBuffer()
        for number in 0..<600 { TestRecord.append(number: UInt64(number), qos: 1, to: &records) }
        try await a.publish(records, count: 600, to: "b")
        #expect(try await a.wait { seen, _ in seen.congested == [true, false] })
        #expect(try await a.statistics().first?.sender.lost == 600)
        // Once the link is up, new messages are delivered.
        try await a.publish(TestRecord.batch([(601, 1)]).records, count: 1, to: "b")
        try await b.meet("a", at: a.address)
        #expect(try await b.wait { seen, _ in seen.numbers.map(\.number) == [601] })
        try await a.stop()
        try await b.stop()
    }

    @Test("a node sends its queued messages to its peer before it stops")
    func stopping() async throws {
        let (a, b, proxy) = try await self.pair()
        #expect(try await a.wait { _, statistics in statistics.first?.isUp == true })
        var records = ByteBuffer()
        for number in 0..<5_000 { TestRecord.append(number: UInt64(number), qos: 1, to: &records) }
        try await a.publish(records, count: 5_000, to: "b")
        try await a.stop()
        #expect(try await b.wait { seen, _ in seen.messages == 5_000 })
        proxy.stop()
        try await b.stop()
    }

    @Test("a link's acceptor sends acknowledgements even if the initiator sends only QoS 0 messages")
    func acknowledgesWithoutHeartbeat() async throws {
        let node = try await RunningNode.start("a")
        try await node.meet("b", at: try SocketAddress(ipAddress: "127.0.0.1", port: 1))
        let collector = FrameCollector()
        let client = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture { try channel.pipeline.syncOperations.addHandler(collector) }
            }
            .connect(to: node.address).get()
        let hello = LinkHello(
            compressionOffered: 0,
            origin: "b",
            originEpoch: 1,
            target: "a",
            targetEpoch: 1,
            stream: 1
        )
        var bytes = ByteBuffer()
        LinkFrame.hello(hello).encode(into: &bytes)
        try await client.writeAndFlush(bytes)
        #expect(try await node.wait { _, _ in collector.types.contains(LinkFrameType.helloResponse.rawValue) })
        bytes.clear()
        LinkFrame.position(nextSequence: 1).encode(into: &bytes)
        LinkFrame.publishOnce(TestRecord.batch([(1, 0)])).encode(into: &bytes)
        try await client.writeAndFlush(bytes)
        #expect(try await node.wait { _, _ in collector.types.contains(LinkFrameType.acknowledgement.rawValue) })
        try await client.close()
        try await node.stop()
    }

    @Test(
        "the link port closes a connection that speaks HTTP or MQTT",
        arguments: ["GET / HTTP/1.1\r\n\r\n", "\u{10}\u{0C}\u{0}\u{4}MQTT\u{4}\u{2}\u{0}\u{3C}\u{0}\u{0}"]
    )
    func foreignProtocol(bytes: String) async throws {
        let node = try await RunningNode.start("a")
        let client = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .connect(to: node.address).get()
        try await client.writeAndFlush(ByteBuffer(string: bytes))
        try await client.closeFuture.get()
        try await node.stop()
    }
}

/// Collects the types of the frames that an acceptor sends.
private final class FrameCollector: ChannelInboundHandler, Sendable {
    typealias InboundIn = ByteBuffer

    private let state = Mutex((decoder: LinkFrameDecoder(frameBytesMax: 8 << 10), types: [UInt8]()))

    var types: [UInt8] { self.state.withLock { $0.types } }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        var bytes = self.unwrapInboundIn(data)
        self.state.withLock { state in
            state.decoder.buffer.writeBuffer(&bytes)
            // Unreadable bytes count as no response, so the test times out.
            while let frame = try? state.decoder.next() { state.types.append(frame.type) }
        }
    }
}
