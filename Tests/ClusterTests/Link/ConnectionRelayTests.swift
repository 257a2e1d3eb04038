import NIOCore
import Testing

@testable import DunlinClusterCore
@testable import LocalBroker

@Suite("Relaying client connections")
struct ConnectionRelayTests {
    private let connection = AcceptedConnection(client: 1, epoch: 1)

    @Test(
        "in a large cluster, a node defers relaying connection announcements until it sends messages or peers change"
    )
    func occasions() {
        var cursor = ConnectionCursor(serial: 0)
        let steps: [(ConnectionCursor.Occasion, peers: Int, end: UInt64)] = [
            (.other, 9, 1), (.other, 9, 1), (.messages, 9, 3), (.heartbeat, 9, 3), (.heartbeat, 9, 3),
            (.heartbeat, 9, 3), (.heartbeat, 9, 4), (.other, 8, 8), (.other, 4, 9), (.other, 4, 10),
        ]
        for step in steps {
            cursor.direct += 1
            cursor.relayed = cursor.relayEnd(before: step.0, peers: step.peers)
            #expect(cursor.relayed == step.end)
        }
    }

    @Test("the log of client connections drops old entries, except for clients that are connected to this node")
    func forgetting() {
        var log = ConnectionLog()
        log.note(AcceptedConnection(client: 1, epoch: 50), isLocal: true, nowSeconds: 10)
        log.note(AcceptedConnection(client: 2, epoch: 60), nowSeconds: 10)
        log.note(AcceptedConnection(client: 3, epoch: 70), nowSeconds: 20)
        log.forget(notedBeforeSeconds: 20)
        // The clock of this connection's node is behind.
        log.note(AcceptedConnection(client: 4, epoch: 5), nowSeconds: 30)
        #expect(log.page(after: 0, countMax: 10).connections.map(\.client) == [1, 3, 4])
        #expect(log[2] == nil)
    }

    @Test(
        "a node relays only those announcements of client connections that the peer has not confirmed",
        arguments: [1, 2, 7]
    )
    func interleavedSources(runLength: UInt64) {
        var log = ConnectionLog()
        // Node 0 stands for this node. The peer has confirmed the announcements of node 1, but not those of node 2.
        func node(of client: UInt64) -> UInt64 { [1, 2, 1, 0, 2][Int(client / runLength % 5)] }
        for client: UInt64 in 1...100 {
            let source = node(of: client) == 0 ? nil : ConnectionPosition(node: node(of: client), serial: 5)
            log.note(AcceptedConnection(client: client, epoch: 1), source: source, nowSeconds: 0)
        }
        for start: UInt64 in 0..<90 {
            let page = log.page(after: start, countMax: 100, selection: .relayed(through: 90, receipts: [1: 5, 2: 4]))
            let expected: [UInt64] = ((start + 1)...90).filter { node(of: $0) == 2 }
            #expect(page.connections.map(\.client) == expected)
        }
    }

    @Test(
        "a connection announcement is not relayed to its source node, or to a peer that already got it directly",
        arguments: [true, false]
    )
    func receipts(isDirect: Bool) {
        var source = PeerConnections(NodeID(name: "a", epoch: 1))
        var target = PeerConnections(NodeID(name: "c", epoch: 1))
        var page = ConnectionPage(connections: [self.connection], serial: 5)
        page.isDirect = isDirect
        var log = ConnectionLog()
        log.note(self.connection, source: source.onPage(page), nowSeconds: 0)
        func isRelayed(to peer: PeerConnections) -> Bool {
            !log.page(after: 0, countMax: 9, selection: .relayed(through: 1, receipts: peer.receipts)).connections
                .isEmpty
        }
        #expect(source.serial == (isDirect ? 0 : 5))
        #expect(!isRelayed(to: source) && isRelayed(to: target))
        for serial: UInt64 in [4, 5] {
            var report = ConnectionPage(connections: [], serial: 0)
            report.receipts = [ConnectionPosition(node: source.direct.node, serial: serial)]
            _ = target.onPage(report)
            #expect(isRelayed(to: target) == (serial == 4 || !isDirect))
        }
    }

    @Test(
        "if a client moves to a peer soon after connecting to a node, that node announces the client's new connection",
        arguments: [1, 60]
    )
    func replacement(seconds: Int) {
        var log = ConnectionLog()
        let later = AcceptedConnection(client: 1, epoch: 2)
        log.note(self.connection, isLocal: true, nowSeconds: 0)
        log.note(later, source: ConnectionPosition(node: 7, serial: 1), nowSeconds: seconds)
        #expect(log.page(after: 0, countMax: 9).connections == (seconds == 1 ? [later] : []))
    }

    @Test("a node's page of connection announcements lists only its own clients, and gives the serial to continue from")
    func end() {
        var log = ConnectionLog()
        log.note(self.connection, isLocal: true, nowSeconds: 0)
        log.note(AcceptedConnection(client: 2, epoch: 1), source: ConnectionPosition(node: 7, serial: 1), nowSeconds: 0)
        #expect(log.page(after: 0, countMax: 9) == ConnectionPage(connections: [self.connection], serial: 1))
        #expect(log.page(after: 1, countMax: 9) == ConnectionPage(connections: [], serial: 2))
    }

    @Test(
        "a page of client connection announcements keeps its isDirect flag and receipts when encoded and decoded",
        arguments: [true, false],
        [0, 2]
    )
    func encoding(isDirect: Bool, count: Int) throws {
        var page = ConnectionPage(connections: [self.connection], serial: 5)
        page.isDirect = isDirect
        page.receipts = Array(repeating: ConnectionPosition(node: .max, serial: 300), count: count)
        var decoder = LinkFrameDecoder(frameBytesMax: 100)
        LinkFrame.connections(page).encode(into: &decoder.buffer)
        let decoded = try decoder.next()
        #expect(decoded == .connections(page))
    }
}
