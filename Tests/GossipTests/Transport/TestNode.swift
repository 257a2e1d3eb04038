import Logging
import NIOCore
import NIOPosix
import Synchronization
import Testing

@testable import Gossip

/// The events that a node has reported so far.
final class EventLog: Sendable {
    private let events = Mutex<[MembershipEvent]>([])

    func append(_ event: MembershipEvent) { self.events.withLock { $0.append(event) } }

    var all: [MembershipEvent] { self.events.withLock { $0 } }
}

extension MembershipEvent {
    func isFailed(_ name: String) -> Bool { if case .failed(let member) = self { member.name == name } else { false } }
    func isLeft(_ name: String) -> Bool { if case .left(let member) = self { member.name == name } else { false } }
}

/// A node on real sockets, with its events.
struct TestNode: Sendable {
    let node: GossipNode
    let log: EventLog

    var seed: GossipConfiguration.Seed {
        .init(host: self.node.advertisedAddress.host, port: self.node.advertisedAddress.port)
    }

    static func start(
        _ name: String,
        bind: String = "127.0.0.1",
        port: Int = 0,
        seeds: [GossipConfiguration.Seed] = [],
        tags: [String: String] = [:],
        profile: GossipProfile = .local,
        bootEpoch: UInt64 = 1,
        compresses: Bool = false,
        keyRing: KeyRing? = nil,
        label: String = ""
    ) async throws -> TestNode {
        let log = EventLog()
        var logger = Logger(label: name)
        logger.logLevel = .critical
        let configuration = GossipConfiguration(
            name: name,
            bindAddress: bind,
            port: port,
            seeds: seeds,
            tags: tags,
            profile: profile,
            bootEpoch: bootEpoch,
            compresses: compresses,
            keyRing: keyRing,
            label: label,
            logger: logger
        )
        return TestNode(node: try await GossipNode.start(configuration) { log.append($0) }, log: log)
    }

    func member(_ name: String) async -> Member? {
        await self.node.members().first { $0.name == name }
    }

    /// The sorted names of the members that the node considers alive.
    func alive() async -> [String] {
        await self.node.members().filter { $0.state == .alive }.map(\.name).sorted()
    }
}
