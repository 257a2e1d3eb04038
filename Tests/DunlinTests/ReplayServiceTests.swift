import Foundation
import Testing

@testable import Dunlin
@testable import DunlinControl
@testable import LocalBroker

@Suite("Failover replay between nodes")
struct ReplayServiceTests {
    @Test("subscribers that a peer reports for failover replay during a node's startup are still known after startup")
    func earlyUpdate() async throws {
        var configuration = ClusterNodeConfiguration.test("a")
        configuration.failoverReplayFilters = ["plant/#"]
        let node = try await ClusterNode.open(configuration)
        var router = ControlRouter(release: "test")
        node.replayService?.addRequests(to: &router)
        func respond(to request: some ControlRequest) async throws -> String {
            let line = try ControlMessage.encode(
                ControlMessage.Request(command: type(of: request).command, body: request)
            )
            return String(decoding: await router.respond(line), as: UTF8.self)
        }

        let (peer, now) = (ReplaySubscriber.Process(name: "peer", epoch: 1), node.broker.nowMilliseconds)
        var subscriber = ReplaySubscriber(key: .init(process: peer, connection: 1), identity: 4_711)
        subscriber.ticket = ReplayTicket(time: now, since: now)
        _ = try await respond(to: ReplayUpdate(process: peer, now: now, isFirst: true, changed: [subscriber]))
        #expect(await node.serve())
        #expect(try await respond(to: ReplayLookup(clients: [subscriber])).contains(#""identity":4711"#))
        await node.stop()
    }

    @Test(
        "failover replay of a peer's messages starts just before the peer's last confirmation from the failed node",
        arguments: [(nil, 49_900), (50_500, 50_400), (44_000, 43_900), (1_000, 39_900)] as [(UInt64?, UInt64)]
    )
    func start(contact: UInt64?, expected: UInt64) {
        let failed = ReplaySubscriber.Process(name: "failed", epoch: 1)
        var mirror = ReplayMirror(since: 0, source: 1)
        let contacts: ReplayTickets.Failures = contact.map { [failed: $0] } ?? [:]
        mirror.apply(
            .init(now: 60_000, position: 0, bytes: .init(), end: 0, evictedThrough: 0, contacts: contacts),
            bytesMax: 1,
            now: 60_000
        )
        #expect(mirror.start(for: ReplayTicket(failureOf: failed, at: 50_000)) == expected)
    }
}
