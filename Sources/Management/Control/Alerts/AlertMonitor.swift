import Cluster
import Gossip
package import LocalBroker
package import Logging
import NIOCore
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Collects the facts from which alerts are computed. `HealthService` calls it regularly.
package final class AlertMonitor: Sendable {
    private static let peerTimeout: TimeAmount = .seconds(2)
    /// Every open console polls the alerts, and a check involves all nodes.
    private static let checkInterval: TimeAmount = .seconds(3)

    private let lastCheck: Mutex<(start: NIODeadline, task: Task<CheckQuestion.Answer, any Error>)?> = Mutex(nil)
    package let losses: LossMonitor
    package let certificates = CertificateFiles()
    private let adoptions = Mutex(AdoptionWatch())

    package init(losses: LossRecords, broker: Broker, logger: Logger) {
        self.losses = LossMonitor(losses, broker: broker, logger: logger)
    }

    private static var time: Int { Int(Date().timeIntervalSince1970) }

    /// This node's alerts. Does not wait for peers.
    package func localAlerts(_ status: StatusQuestion.Answer, of node: StatusCollector) async -> [Alert] {
        var condition: NodeCondition = NodeCondition(status: status, time: Self.time)
        let members: [Member] = await node.ring?.members() ?? []
        condition.absent = await AbsentMembers(ring: node.ring, cluster: node.cluster)
        condition.suspect = members.filter { $0.state == .suspect && $0.tags["role"] == "dunlin" }.map { $0.name }
        condition.unreachedSeeds = await node.ring?.unreachedSeeds() ?? []
        if status.storage == nil {
            condition.lacksStorage = await node.cluster?.peerStorage().values.contains(true) == true
        }
        condition.isMemoryShort = node.broker.isMemoryShort
        condition.ignoresUsers = node.broker.ignoresUsers
        condition.serviceOutages = node.broker.authenticationOutages
        condition.retiredFolders = node.broker.retiredFolders.filter(FileManager.default.fileExists)
        condition.exceededBudgets = node.broker.exceededBudgets
        condition.fillingQueues = await node.broker.fillingQueues()
        condition.withheldJobs = await node.broker.withheldJobs()
        condition.shortage = node.broker.shortage
        condition.lowDiskBytes = node.broker.lowDiskBytes
        let links: ClusterStatus = await node.cluster?.status() ?? ClusterStatus()
        condition.linkCertificateExpiry = links.certificateExpirySeconds
        condition.stalledAdoptions = self.adoptions.withLock { $0.stalled(among: links.adoptions, now: .now()) }
        self.losses.onCounters(links: links.totals.undeliverable, bridges: status.bridges ?? [])
        condition.losses = self.losses.records()
        await self.certificates.refresh()
        condition.certificates = self.certificates.uses
        return condition.alerts
    }

    /// - Parameter check: compares the nodes, unless that was done a moment ago. Nil for a node without links.
    package func answer(
        _ question: AlertsQuestion,
        on node: StatusCollector,
        check: (@Sendable () async throws -> CheckQuestion.Answer)?
    ) async throws -> AlertsQuestion.Answer {
        let own: [Alert] = await self.localAlerts(try await node.answer(), of: node)
        if question.local == true { return AlertsQuestion.Answer(items: own, nodes: []) }
        return try await self.survey(from: node, own: own, check: check)
    }

    /// The alerts of the whole cluster.
    package func survey(
        from node: StatusCollector,
        own: [Alert],
        check: (@Sendable () async throws -> CheckQuestion.Answer)?
    ) async throws -> AlertsQuestion.Answer {
        async let survey: BridgeSurvey = BridgeSurvey.take(from: node)
        async let others: AlertsQuestion.Answer = Self.askPeers(of: node)
        let comparison: Task<CheckQuestion.Answer, any Error>? = check.map(self.recentCheck)
        let peers: AlertsQuestion.Answer = try await others
        let dead = await AbsentMembers(ring: node.ring, cluster: node.cluster).dead
        let bridges: BridgeListQuestion.Answer = await survey.list
        return AlertsQuestion.Answer(
            merging: own + peers.items,
            dead: dead,
            missing: peers.nodes,
            // A node that did not respond may be running a bridge that appears to be down.
            bridges: bridges.nodes.isEmpty ? bridges.items : [],
            differences: try await comparison?.value.differences ?? []
        )
    }

    /// Forgets the last check, so that the next alerts reflect a newer one.
    package func invalidateCheck() {
        self.lastCheck.withLock { $0 = nil }
    }

    private func recentCheck(
        _ check: @escaping @Sendable () async throws -> CheckQuestion.Answer
    ) -> Task<CheckQuestion.Answer, any Error> {
        self.lastCheck.withLock { last in
            if let last, .now() < last.start + Self.checkInterval { return last.task }
            let task: Task<CheckQuestion.Answer, any Error> = Task { try await check() }
            last = (.now(), task)
            return task
        }
    }

    private static func askPeers(of node: StatusCollector) async throws -> AlertsQuestion.Answer {
        var question: AlertsQuestion = AlertsQuestion()
        question.local = true
        let (answers, missing) = try await node.askPeers(question, within: Self.peerTimeout)
        var result = AlertsQuestion.Answer(items: answers.flatMap(\.body.items), nodes: missing)
        let old: Set<String> = Set(missing.filter { $0.answer == "old" }.map(\.name))
        guard !old.isEmpty else { return result }
        // Most alerts of a release that does not compute them follow from its status.
        for (name, status) in try await node.askPeers(StatusQuestion()).answers where old.contains(name) {
            var condition = NodeCondition(status: status, time: Self.time)
            if let damage: StorageSection.Damage = status.storage?.damage { condition.losses.add(damage, at: nil) }
            result.items += condition.alerts
        }
        return result
    }
}
