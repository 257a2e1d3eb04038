import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// Tests bursts of input.
extension LinkShellTests {
    /// Sends 100 long control messages in one write. Compressed, they fit into one read.
    private static func sendBurst(_ hub: LinkHub) {
        let body = ByteBuffer(repeating: UInt8(ascii: "x"), count: 20_000)
        for _ in 0..<100 { hub.send(control: body, to: "b", flushes: false) }
    }

    @Test("a link processes a burst of control messages a few at a time, so that other work runs in between")
    func intakeTurns() async throws {
        let (a, b, proxy) = try await self.pair()
        #expect(try await a.wait { _, statistics in statistics.first?.isUp == true })
        let takenInFirstTurn = b.loop.makePromise(of: Int.self)
        try await b.run { node, _ in
            node.onControlTaken = { [unowned node] in
                b.loop.assumeIsolated().execute { takenInFirstTurn.succeed(node.seenSoFar.controls.count) }
            }
        }
        try await a.run { _, hub in Self.sendBurst(hub) }
        try #require(try await b.wait { seen, _ in seen.controls.count == 100 })
        #expect(try await takenInFirstTurn.futureResult.get() <= 4)
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("a 2 MB burst of control messages is processed with less than 512 KiB buffered at a time")
    func burstMemory() async throws {
        let (a, b, proxy) = try await self.pair()
        #expect(try await a.wait { _, statistics in statistics.first?.isUp == true })
        let mostBuffered = b.loop.makePromise(of: Int.self)
        try await b.run { node, hub in
            let link = try #require(hub.peers["a"]?.incoming)
            var most = 0
            node.onControlTaken = { [unowned node, unowned link] in
                most = max(most, link.input.decoder.buffer.writerIndex)
                if node.seenSoFar.controls.count == 100 { mostBuffered.succeed(most) }
            }
        }
        try await a.run { _, hub in Self.sendBurst(hub) }
        try #require(try await b.wait { seen, _ in seen.controls.count == 100 })
        // The burst has 2 MB, and 256 KiB are decompressed at a time.
        #expect(try await mostBuffered.futureResult.get() < 512 << 10)
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("link frames that are received but not yet processed are still processed after the connection closes")
    func remainderAtClose() async throws {
        let (a, b, proxy) = try await self.pair()
        #expect(try await a.wait { _, statistics in statistics.first?.isUp == true })
        try await a.run { _, hub in
            Self.sendBurst(hub)
            hub.memberDeparted(name: "b", epoch: 1)
        }
        #expect(try await b.wait { seen, _ in seen.controls.count == 100 })
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("control messages that are queued without a flush are still sent without waiting for a heartbeat")
    func sharedWrite() async throws {
        let (a, b, proxy) = try await self.pair { $0.heartbeatInterval = .hours(1) }
        #expect(try await a.wait { _, statistics in statistics.first?.isUp == true })
        let writtenAtOnce = try await a.run { _, hub in
            let feed = try #require(hub.peers["b"]?.outgoing.feed)
            let before = feed.bytesSent
            for text in ["one", "two"] { hub.send(control: ByteBuffer(string: text), to: "b", flushes: false) }
            return feed.bytesSent - before
        }
        #expect(writtenAtOnce == 0)
        #expect(try await b.wait { seen, _ in seen.controls == ["one after 0", "two after 0"] })
        proxy.stop()
        try await a.stop()
        try await b.stop()
    }

    @Test("the link loop yields to other work after processing two parts of a large subscription table snapshot")
    func snapshotTurns() {
        let entries = (0..<100_000).map { TableChange(filter: Array("sensors/\($0)/state".utf8), interest: 1) }
        var cursor = SnapshotCursor(sequence: 1, digest: 0, entries: entries)
        var budget = IntakeBudget()
        // The first frame only announces the table.
        for _ in 0..<2 { budget.spend(on: cursor.next()) }
        #expect(!budget.isSpent)
        budget.spend(on: cursor.next())
        #expect(budget.isSpent)
    }

    @Test("the link loop yields to other work after processing 3,000 retained messages, however short they are")
    func retainedBudget() {
        var budget = IntakeBudget()
        let batch = RecordBatch(count: 1_500, sequenced: 0, records: ByteBuffer())
        budget.spend(on: .retainedRecords(batch, isLast: false))
        #expect(!budget.isSpent)
        budget.spend(on: .retainedRecords(batch, isLast: true))
        #expect(budget.isSpent)
    }
}
