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
}
