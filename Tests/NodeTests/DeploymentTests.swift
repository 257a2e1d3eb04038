import ArgumentParser
import NIOCore
import Testing

@testable import Dunlin
@testable import DunlinFiles
@testable import node

@Suite("The files in deploy")
struct DeploymentTests {
    private static func text(_ name: String) throws -> String {
        let root = "\(#filePath)".split(separator: "/").dropLast(3).reduce("") { "\($0)/\($1)" }
        return try TextFile.read("\(root)/deploy/\(name)", bytesMax: 1 << 20)
    }

    @Test(
        "the systemd and Compose stop timeouts are longer than a graceful stop",
        arguments: [("dunlin.service", "TimeoutStopSec="), ("docker-compose.yml", "  stop_grace_period: ")]
    )
    func stopTime(file: String, key: String) throws {
        let lines = try Self.text(file).split(separator: "\n").filter { $0.hasPrefix(key) }
        let seconds = try #require(lines.first.flatMap { Int64($0.dropFirst(key.count).filter(\.isNumber)) })
        let stop = ClusterNode.stopTimeMax(drainSeconds: try NodeOptions.parse([]).configuration.drainSeconds)
        // The margin is for the last writes, which can be slow on a busy disk.
        #expect(.seconds(seconds) >= stop + .seconds(5))
        #expect(lines.count == 1)
    }

    @Test("a longer drain time extends the maximum stop time by the same amount")
    func drainTime() throws {
        let node = try NodeOptions.parse(["--drain-time", "60"]).configuration
        #expect(node.drainSeconds == 60)
        let difference = ClusterNode.stopTimeMax(drainSeconds: 60) - ClusterNode.stopTimeMax(drainSeconds: 0)
        #expect(difference == .seconds(60))
    }
}
