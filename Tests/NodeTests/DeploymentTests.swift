import ArgumentParser
import Cluster
import Gossip
import NIOCore
import Testing

@testable import Dunlin
@testable import DunlinFiles
@testable import LocalBroker
@testable import node

@Suite("The files in deploy")
struct DeploymentTests {
    private static func text(_ name: String) throws -> String {
        let root = "\(#filePath)".split(separator: "/").dropLast(3).reduce("") { "\($0)/\($1)" }
        return try TextFile.read("\(root)/deploy/\(name)", bytesMax: 1 << 20)
    }

    /// The maximum duration of a stop after the drain notice, excluding the final disk writes. A supervisor must not
    /// kill the node sooner.
    ///
    /// Migrating many sessions takes additional time. If the node is killed meanwhile, they remain in its storage and
    /// replica.
    private static func stopTimeMax(drain: Swift.Duration) -> TimeAmount {
        let links = LinkConfiguration(name: "", epoch: 0).stopTimeout
        let clients = TimeAmount(drain) + Connection.finishingTimeMax
        return clients + NodeLifecycle.handoverTimeout + links + GossipProfile.leaveTimeMax
    }

    @Test(
        "the stop timeouts in the systemd unit and the Compose file leave enough time for a graceful stop",
        arguments: [("dunlin.service", "TimeoutStopSec="), ("docker-compose.yml", "  stop_grace_period: ")]
    )
    func stopTime(file: String, key: String) throws {
        let lines = try Self.text(file).split(separator: "\n").filter { $0.hasPrefix(key) }
        let seconds = try #require(lines.first.flatMap { Int64($0.dropFirst(key.count).filter(\.isNumber)) })
        let stop = Self.stopTimeMax(drain: try NodeOptions.parse([]).configuration.drain)
        // The margin is for the last writes, which can be slow on a busy disk.
        #expect(.seconds(seconds) >= stop + .seconds(5))
        #expect(lines.count == 1)
    }

    @Test("--drain-time sets the duration of a drain")
    func drainTime() throws {
        let node = try NodeOptions.parse(["--drain-time", "60"]).configuration
        #expect(node.drain == .seconds(60))
    }
}
