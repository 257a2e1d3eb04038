import NIOCore
import NIOPosix
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// Tests the counters of link failures, and the totals over all links.
@Suite("Counters of links", .serialized)
struct LinkFailuresTests {
    private func counters(_ node: RunningNode) async throws -> [String: UInt64] {
        let failures = try await node.run { _, hub in hub.totals.failures.counters }
        return Dictionary(failures.map { ($0.name, $0.count) }) { first, _ in first }.filter { $0.value > 0 }
    }

    private func send(_ bytes: ByteBuffer, to node: RunningNode) async throws {
        let client = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .connect(to: node.address).get()
        try await client.writeAndFlush(bytes)
        try await client.closeFuture.get()
    }

    private func wait(_ node: RunningNode, for name: String) async throws {
        #expect(
            try await node.waitForHub { hub in
                hub.totals.failures.counters.contains { $0.name == name && $0.count > 0 }
            }
        )
    }

    @Test("each kind of link error increments exactly one failure counter, and a graceful close is not counted")
    func kinds() {
        let codes: [(LinkError.Code, String?)] = [
            (.closedByPeer, nil), (.handshake, "handshake"), (.notALink, "strangers"), (.publicAddress, "strangers"),
            (.tooManyHandshakes, "strangers"), (.version, "version"), (.refused, "refused"), (.unresponsive, "silent"),
            (.malformed, "protocol"), (.tooLarge, "protocol"), (.unexpectedFrame, "protocol"),
            (.sequence, "protocol"), (.compression, "protocol"),
        ]
        for (code, name) in codes {
            var failures = LinkFailures()
            failures.count(code)
            let counted = failures.counters.filter { $0.count > 0 }
            #expect(counted.map(\.name) == (name.map { [$0] } ?? []), "\(code)")
            #expect(counted.allSatisfy { $0.count == 1 })
        }
    }

    @Test("the link port counts foreign protocols, unsupported versions and unknown initiators as separate failures")
    func openers() async throws {
        let node = try await RunningNode.start("a")
        try await self.send(ByteBuffer(string: "GET / HTTP/1.1\r\n\r\n"), to: node)
        #expect(try await self.counters(node) == ["strangers": 1])
        for versions in [(7, 9), (1, 2), (1, 3), (3, 4)] as [(UInt8, UInt8)] {
            let hello = LinkHello(
                versionMin: versions.0,
                versionMax: versions.1,
                origin: "b",
                originEpoch: 1,
                target: "a",
                targetEpoch: 1,
                stream: 1
            )
            var bytes = ByteBuffer()
            LinkFrame.hello(hello).encode(into: &bytes)
            try await self.send(bytes, to: node)
        }
        #expect(try await self.counters(node) == ["strangers": 1, "version": 3, "refused": 1])
        try await node.stop()
    }

    @Test("a link's initiator counts refusals and unreachable peers separately")
    func acceptors() async throws {
        let a = try await RunningNode.start("a")
        let b = try await RunningNode.start("b")
        // b has not heard of the initiator.
        try await a.meet("b", at: b.address)
        try await self.wait(a, for: "refused")
        try await self.wait(b, for: "refused")
        try await a.meet("c", at: try SocketAddress(ipAddress: "127.0.0.1", port: 1))
        try await self.wait(a, for: "unreachable")
        #expect(Set(try await self.counters(a).keys) == ["refused", "unreachable"])
        #expect(Set(try await self.counters(b).keys) == ["refused"])
        try await a.stop()
        try await b.stop()
    }

    @Test("a node's total link counters never decrease when members leave and return")
    func totals() async throws {
        let a = try await RunningNode.start("a")
        let b = try await RunningNode.start("b")
        try await a.meet("b", at: b.address)
        try await b.meet("a", at: a.address)
        try await a.publish(TestRecord.batch([(1, 1), (2, 2)]).records, count: 2, to: "b")
        // The incoming link may be established later than the outgoing one.
        #expect(
            try await a.waitForHub {
                $0.totals.sums.sender.acknowledged == 2 && $0.totals.connected == 1 && $0.totals.sums.bytesReceived > 0
            }
        )
        let before = try await a.run { _, hub in hub.totals }
        #expect(before.sums.connects == 1 && before.sums.sender.sent == 2 && before.missing == 0)
        #expect(before.sums.bytesSent > 0 && before.sums.bytesReceived > 0)
        try await a.run { _, hub in hub.memberDeparted(name: "b", epoch: 1) }
        let whileAbsent = try await a.run { _, hub in hub.totals }
        #expect(whileAbsent.connected == 0 && whileAbsent.missing == 0)
        #expect(zip(whileAbsent.sums.counters, before.sums.counters).allSatisfy { $0.count >= $1.count })
        // By now the acceptor has dropped the link, and the initiator opens a new one.
        try await a.meet("b", at: b.address)
        try await a.publish(TestRecord.batch([(3, 1)]).records, count: 1, to: "b")
        #expect(try await a.waitForHub { $0.totals.sums.sender.acknowledged == 3 })
        let after = try await a.run { _, hub in hub.totals }
        #expect(after.sums.connects == 2 && after.sums.sender.sent == 3)
        #expect(zip(after.sums.counters, whileAbsent.sums.counters).allSatisfy { $0.count >= $1.count })
        try await a.stop()
        try await b.stop()
    }
}
