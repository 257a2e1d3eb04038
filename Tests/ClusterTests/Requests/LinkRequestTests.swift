import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Requests over real links", .serialized)
struct LinkRequestTests {
    private func send(
        _ node: RunningNode,
        _ text: String = "how are you?",
        within timeout: TimeAmount = .seconds(60)
    ) async throws -> [PeerResponse] {
        try await node.send(ByteBuffer(string: text), within: timeout)
    }

    private func pair() async throws -> [RunningNode] {
        let nodes = [
            try await RunningNode.start("a"), try await RunningNode.start("b"),
        ]
        try await nodes[0].meet("b", at: nodes[1].address)
        try await nodes[1].meet("a", at: nodes[0].address)
        for node in nodes {
            #expect(try await node.wait { _, links in links.allSatisfy(\.isInSync) && !links.isEmpty })
        }
        return nodes
    }

    @Test(
        "a peer's response to a link request arrives intact, even if it is split into many parts",
        arguments: [0, 5, 32_767, 32_768, 1_048_575]
    )
    func responses(count: Int) async throws {
        let nodes = try await self.pair()
        try await nodes[1].run { _, hub in
            hub.requests.responder = { request in
                var response = request
                response.writeRepeatingByte(7, count: count)
                return response
            }
        }
        var expected = ByteBuffer(string: "?")
        expected.writeRepeatingByte(7, count: count)
        #expect(try await self.send(nodes[0], "?") == [PeerResponse(name: "b", outcome: .response(expected))])
        for node in nodes { try await node.stop() }
    }

    @Test("after a link request to a peer times out, later requests wait only briefly until that peer responds again")
    func unresponsive() async throws {
        let nodes = try await self.pair()
        let unresponsive = [PeerResponse(name: "b", outcome: .unresponsive)]
        #expect(try await self.send(nodes[0], within: .milliseconds(100)) == unresponsive)
        // If this request waited for its full timeout, the test would hang.
        #expect(try await self.send(nodes[0], within: .hours(1)) == unresponsive)
        try await nodes[1].run { _, hub in hub.requests.responder = { $0 } }
        let response = [PeerResponse(name: "b", outcome: .response(ByteBuffer(string: "how are you?")))]
        #expect(try await eventually { try await self.send(nodes[0], within: .hours(1)) == response })
        for node in nodes { try await node.stop() }
    }

    @Test("a link request that arrives while the peer is starting gets its response once the peer is ready")
    func early() async throws {
        let nodes = try await self.pair()
        async let responses = self.send(nodes[0], "?", within: .seconds(30))
        #expect(try await nodes[1].waitForHub { !$0.requests.earlyRequests.isEmpty })
        try await nodes[1].run { _, hub in hub.requests.responder = { $0 } }
        #expect(try await responses == [PeerResponse(name: "b", outcome: .response(ByteBuffer(string: "?")))])
        for node in nodes { try await node.stop() }
    }

    @Test("a request to all peers reports a peer whose link is down as unlinked, instead of waiting for it")
    func unsupported() async throws {
        let nodes = try await self.pair()
        try await nodes[1].stop()
        #expect(try await nodes[0].wait { _, links in links.allSatisfy { !$0.isUp } })
        #expect(try await self.send(nodes[0], within: .hours(1)) == [PeerResponse(name: "b", outcome: .unlinked)])
        try await nodes[0].stop()
    }

    @Test("a pending request to a peer ends without a response when the requesting node stops its links")
    func stop() async throws {
        let nodes = try await self.pair()
        async let responses = self.send(nodes[0], within: .hours(1))
        #expect(try await nodes[0].waitForHub { !$0.requests.requests.isEmpty })
        try await nodes[0].stop()
        #expect(try await responses.allSatisfy { if case .response = $0.outcome { false } else { true } })
        try await nodes[1].stop()
    }
}
