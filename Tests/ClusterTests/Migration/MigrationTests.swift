import Dispatch
import Gossip
import LocalBroker
import NIOCore
import Synchronization
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Sessions that migrate between nodes", .serialized)
struct MigrationTests {
    private func cluster(_ count: Int) async throws -> [TestNode] {
        var nodes: [TestNode] = []
        for name in ["a", "b", "c"].prefix(count) {
            nodes.append(try await TestNode.start(name, seed: nodes.first))
        }
        for node in nodes { #expect(try await node.isLinked(to: count - 1)) }
        return nodes
    }

    private final class Load: Sendable {
        let isOver = Mutex(false)

        /// Publishes increasing numbers at QoS 1 and 2 to three topics until `isOver` is set, and returns how many
        /// numbers it has published.
        func publish(_ index: Int, by publisher: AcknowledgingClient) async -> Int {
            var number = 0
            while !self.isOver.withLock({ $0 }) {
                for qos in [1, 2] as [UInt8] { publisher.publish("t/\(number % 3)/\(index)", "\(number)", qos: qos) }
                number += 1
                let due = 2 * number - 4
                _ = try? await eventually(within: 5) { publisher.completed >= due }
            }
            return number
        }
    }

    private func numbers(_ client: AcknowledgingClient, qos: UInt8) -> [Int] {
        client.messages.filter { $0.qos == qos }.compactMap { Int($0.payload) }
    }

    @Test("a client that moves to another node gets its queued and unacknowledged messages in order")
    func resumes() async throws {
        let nodes = try await self.cluster(3)
        let first = try await nodes[0].connect("s", isClean: false)
        #expect(try await first.subscribe("t/#", qos: 2))
        #expect(try await nodes[2].knows(filters: 1, of: "a"))
        first.stopResponding()
        let publisher = try await nodes[2].connect("p")
        for number in 0..<40 { publisher.publish("t/\(number % 4)", "\(number)", qos: UInt8(1 + number % 2)) }
        #expect(try await eventually { publisher.completed == 40 })

        let second = try await nodes[1].connect("s", after: first, isClean: false)
        #expect(second.isSessionPresent)
        #expect(try await eventually { !first.isConnected })
        for number in 40..<80 { publisher.publish("t/\(number % 4)", "\(number)", qos: UInt8(1 + number % 2)) }
        #expect(try await eventually { second.messages.count >= 80 })
        for qos in [1, 2] as [UInt8] {
            #expect(self.numbers(second, qos: qos) == (0..<80).filter { 1 + $0 % 2 == Int(qos) })
        }
        // Nothing is left at the first node.
        #expect(try await nodes[2].knows(filters: 0, of: "a"))
        for node in nodes { await node.stop() }
    }

    @Test("a clean start at another node ends the session everywhere")
    func cleanStart() async throws {
        let nodes = try await self.cluster(2)
        let first = try await nodes[0].connect("s", isClean: false)
        #expect(try await first.subscribe("t", qos: 1))
        #expect(try await nodes[1].knows(filters: 1, of: "a"))
        let second = try await nodes[1].connect("s")
        #expect(!second.isSessionPresent)
        #expect(try await eventually { !first.isConnected })
        #expect(try await nodes[1].knows(filters: 0, of: "a"))
        let third = try await nodes[0].connect("s", isClean: false)
        #expect(!third.isSessionPresent)
        for node in nodes { await node.stop() }
    }

    @Test("when a client connects to two nodes at once, exactly one connection survives")
    func race() async throws {
        let nodes = try await self.cluster(2)
        for round in 0..<30 {
            async let left = try? nodes[0].connect("s", isClean: round % 3 == 0)
            async let right = try? nodes[1].connect("s", isClean: round % 3 == 0)
            let clients = await [left, right].compactMap(\.self)
            #expect(try await eventually { clients.count(where: \.isConnected) == 1 }, "round \(round)")
        }
        for node in nodes { await node.stop() }
    }

    @Test("a client that keeps migrating under load loses no message, and gets QoS 2 messages once and in order")
    func migrations() async throws {
        let nodes = try await self.cluster(3)
        var client = try await nodes[0].connect("s", isClean: false)
        #expect(try await client.subscribe("t/#", qos: 2))
        for node in nodes[1...] { #expect(try await node.knows(filters: 1, of: "a")) }
        var publishers: [AcknowledgingClient] = []
        for (index, node) in nodes.enumerated() { publishers.append(try await node.connect("p\(index)")) }
        let load = Load()
        let sent = await withTaskGroup(of: (Int, Int).self) { group in
            for (index, publisher) in publishers.enumerated() {
                group.addTask { (index, await load.publish(index, by: publisher)) }
            }
            var migrations = 0
            do {
                for _ in 0..<TestEnvironment.scaled(10, full: 40) {
                    migrations += 1
                    let next = try await nodes[migrations % 3].connect("s", after: client, isClean: false)
                    #expect(next.isSessionPresent, "move \(migrations)")
                    client = next
                    let before = next.messageCount
                    _ = try await eventually(within: 2) { next.messageCount > before + 20 }
                }
                // Wait until every publisher has made progress, which the migrations alone do not guarantee.
                for publisher in publishers { _ = try await eventually { publisher.completed > 80 } }
            } catch {
                Issue.record("move \(migrations): \(error)")
            }
            load.isOver.withLock { $0 = true }
            var sent: [Int: Int] = [:]
            for await (index, count) in group { sent[index] = count }
            return sent
        }
        let last = client
        let all = sent.values.reduce(0) { $0 + 2 * $1 }
        // Count distinct messages, because QoS 1 messages may be duplicated.
        #expect(
            try await eventually {
                guard last.messageCount >= all else { return false }
                let messages = last.messages
                return Set(messages.map { "\($0.topic) \($0.qos) \($0.payload)" }).count == all
            }
        )
        for index in publishers.indices {
            let total = sent[index] ?? 0
            #expect(total > 40)
            let own = last.messages.filter { $0.topic.hasSuffix("/\(index)") }
            let numbers = own.filter { $0.qos == 2 }.compactMap { Int($0.payload) }
            let wrong = zip(numbers, 0...).first { $0 != $1 }
            #expect(numbers.count == total && wrong == nil, "QoS 2 of publisher \(index), \(total) in all")
            #expect(Set(own.filter { $0.qos == 1 }.compactMap { Int($0.payload) }).count == total)
        }
        for node in nodes { await node.stop() }
    }

    @Test(
        "after a network partition, a client's two sessions merge into the newer one, and the older connection closes"
    )
    func merges() async throws {
        let nodes = try await self.cluster(2)
        var others: [Member] = []
        for (node, peer) in zip(nodes, ["b", "a"]) {
            let other = try #require(await node.gossip.members().first { $0.name == peer })
            others.append(other)
            node.cluster.onMembership(.failed(other))
        }
        for node in nodes { #expect(try await eventually { await node.cluster.statistics().isEmpty }) }
        let first = try await nodes[0].connect("s", isClean: false)
        #expect(try await first.subscribe("first", qos: 2))
        first.stopResponding()
        let publisher = try await nodes[0].connect("p")
        for number in 0..<10 { publisher.publish("first", "\(number)", qos: 1) }
        #expect(try await eventually { publisher.completed == 10 })
        let second = try await nodes[1].connect("s", isClean: false)
        #expect(!second.isSessionPresent)
        #expect(try await second.subscribe("second", qos: 1))

        for (node, other) in zip(nodes, others) { node.cluster.onMembership(.joined(other)) }
        #expect(try await eventually { !first.isConnected })
        #expect(try await eventually { second.messages.count >= 10 })
        #expect(second.messages.map(\.payload) == (0..<10).map(String.init))
        #expect(second.isConnected)
        #expect(try await nodes[0].knows(filters: 2, of: "b"))
        publisher.publish("first", "after", qos: 1)
        #expect(try await eventually { second.messages.last?.payload == "after" })
        for node in nodes { await node.stop() }
    }

    @Test("during a handover, a node offers a session again if a busy peer did not claim it in time")
    func offersAgain() async throws {
        let nodes = try await self.cluster(2)
        let client = try await nodes[0].connect("s", isClean: false)
        #expect(try await client.subscribe("t", qos: 1))
        try await client.close()
        #expect(try await eventually { await nodes[0].broker.offlineSessions().count == 1 })
        let gate = DispatchSemaphore(value: 0)
        nodes[1].broker.linkLoop.execute { gate.wait() }
        // Node b stays blocked until the first offer has timed out.
        let busyTime = MigrationCore.Settings().offerTimeout + .milliseconds(500)
        nodes[0].broker.linkLoop.scheduleTask(in: busyTime) { gate.signal() }
        let (all, left) = await nodes[0].cluster.handOffSessions(to: ["b"], within: .seconds(30))
        #expect(all == 1 && left == 0)
        #expect(await nodes[1].broker.offlineSessions().count == 1)
        for node in nodes { await node.stop() }
    }

    @Test("a stopping node hands its sessions over under load without losing or duplicating messages")
    func handsOff() async throws {
        let nodes = try await self.cluster(3)
        let persistent = TestEnvironment.scaled(20, full: 100)
        for index in 0..<persistent {
            let client = try await nodes[0].connect("s\(index)", isClean: false)
            #expect(try await client.subscribe("t/#", qos: 2))
            try await client.close()
        }
        for node in nodes[1...] { #expect(try await node.knows(filters: 1, of: "a")) }
        #expect(try await eventually { await nodes[0].broker.offlineSessions().count == persistent })
        let publisher = try await nodes[2].connect("p")
        let load = Load()
        async let sent = load.publish(0, by: publisher)
        #expect(try await eventually { publisher.completed > 20 })
        let (all, left) = await nodes[0].cluster.handOffSessions(to: ["b", "c"], within: .seconds(30))
        #expect(all == persistent && left == 0)
        let before = publisher.completed
        #expect(try await eventually { publisher.completed > before + 20 })
        load.isOver.withLock { $0 = true }
        let count = await sent
        #expect(await nodes[0].broker.offlineSessions().isEmpty)
        #expect(try await nodes[1].knows(filters: 0, of: "a"))
        for node in nodes[1...] { #expect(await node.broker.offlineSessions().count == persistent / 2) }
        for index in 0..<persistent where index % 10 == 0 {
            let client = try await nodes[1 + index % 20 / 10].connect("s\(index)", isClean: false)
            #expect(client.isSessionPresent)
            #expect(try await eventually { client.messages.count >= 2 * count })
            for topic in 0..<3 {
                let expected = (0..<count).filter { $0 % 3 == topic }
                for qos in [1, 2] as [UInt8] {
                    let got = client.messages.filter { $0.qos == qos && $0.topic == "t/\(topic)/0" }
                    #expect(got.map(\.payload) == expected.map(String.init))
                }
            }
        }
        for node in nodes { await node.stop() }
    }

    @Test("a client gets a new session if its previous node has died without a replica")
    func holderDead() async throws {
        let nodes = try await self.cluster(2)
        let first = try await nodes[0].connect("s", isClean: false)
        #expect(try await first.subscribe("t", qos: 1))
        await nodes[0].kill()
        let second = try await nodes[1].connect("s", isClean: false)
        #expect(!second.isSessionPresent)
        await nodes[1].stop()
    }
}
