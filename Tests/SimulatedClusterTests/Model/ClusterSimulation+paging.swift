import Logging
import NIOCore
import TestSupport

@testable import Cluster
@testable import DunlinClusterCore

/// In one seed of three, every stored session migrates in tiny pages. `DUNLIN_SIMULATION_PAGING=0` or `1` overrides
/// that.
extension ClusterSimulation {
    var pagingSettings: PagingSettings {
        var settings = PagingSettings()
        let choice: UInt64 = TestEnvironment.number("DUNLIN_SIMULATION_PAGING") ?? self.seed % 3
        guard choice == 1 else { return settings }
        settings.queueBytesMin = 0
        settings.inlineBytesMax = 0
        settings.releaseBytesMin = 0
        settings.firstPageBytes = self.pair == nil ? 64 : 512
        settings.pageBytesMin = self.pair == nil ? 16 : 512
        settings.pageBytesMax = 1_024
        return settings
    }

    /// Checks that no node has too many page requests outstanding, or keeps a transfer whose claim has ended.
    func checkPageWindows() {
        for node in self.living {
            guard let core = node.process?.links.migrations?.core, !core.puller.isEmpty else { continue }
            let sources: [String] = core.claims.values.compactMap(\.paging.source).sorted()
            if sources.isEmpty { self.reportViolation("\(node.name) pulls pages without a claim") }
            for source in sources where core.puller.outstandingPulls(from: source) > PagePuller.pullsPerSourceMax {
                self.reportViolation("\(node.name) has requested too many pages from \(source)")
            }
        }
    }

    /// Checks that a transfer does not time out soon after one of its pages has arrived.
    func checkPagingTimeout(at node: String, _ metadata: Logger.Metadata) {
        guard let reason = metadata["reason"], let failure = PageAction.Failure(rawValue: "\(reason)"),
            failure == .sourceTimeout || failure == .storageTimeout,
            let pages = metadata["pages"], "\(pages)" != "0",
            let idle = metadata["idle_ms"], let milliseconds = Int64("\(idle)"),
            TimeAmount.milliseconds(milliseconds) < MigrationCore.Settings().partTimeout
        else { return }
        self.reportViolation("a paged transfer to \(node) timed out \(milliseconds) ms after its last page")
    }
}
