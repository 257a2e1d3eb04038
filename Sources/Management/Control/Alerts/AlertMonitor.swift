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
    /// How long the result of a check is reused, because every open console polls the alerts and a check involves all
    /// nodes.
    private static let checkInterval: TimeAmount = .seconds(3)
    /// How long stations may need to return after headquarters was down: twice their default `retry-max`.
    private static let reconnectionTime: TimeAmount = .minutes(2)

    private let lastCheck: Mutex<(start: NIODeadline, task: Task<CheckRequest.Response, any Error>)?> = Mutex(nil)
    package let losses: LossMonitor
    package let certificates = CertificateFiles()
    private let adoptions = Mutex(AdoptionWatch())

    /// From when silent stations raise an alert.
    private let stationsDue: NIODeadline

    package init(stored: AlertFile.Content, broker: Broker, logger: Logger) {
        self.losses = LossMonitor(stored.losses, broker: broker, logger: logger)
        let wasActive: Bool = stored.starts.keys.contains { $0.hasPrefix(Alert.Kind.stationsUnwell.rawValue) }
        self.stationsDue = wasActive ? .distantPast : .now() + Self.reconnectionTime
    }

    package func alert(about stations: StationsRequest.Response) -> Alert? {
        stations.alert(includesSilent: .now() >= self.stationsDue)
    }

    private static var time: Int { Int(Date().timeIntervalSince1970) }

    /// This node's alerts. Does not wait for peers.
    package func localAlerts(_ status: StatusRequest.Response, of node: StatusCollector) async -> [Alert] {
        var condition: NodeCondition = NodeCondition(status: status, time: Self.time)
        let members: [Member] = await node.gossip?.members() ?? []
        condition.absent = await AbsentMembers(gossip: node.gossip, cluster: node.cluster)
        condition.suspect = members.filter { $0.state == .suspect && $0.tags["role"] == "dunlin" }.map { $0.name }
        condition.unreachedSeeds = await node.gossip?.unreachedSeeds() ?? []
        condition.misaddressedSeeds = await node.gossip?.misaddressedSeeds() ?? []
        if status.storage == nil {
            condition.lacksStorage = await node.cluster?.peerStorage().values.contains(true) == true
        }
        condition.isMemoryShort = node.broker.isMemoryShort
        condition.ignoresUsers = node.broker.ignoresUsers
        condition.lacksRestrictions = node.broker.lacksRestrictions
        condition.serviceOutages = node.broker.authenticationOutages
        condition.retiredFolders = node.broker.retiredFolders.filter(FileManager.default.fileExists)
        condition.exceededBudgets = node.broker.exceededBudgets
        condition.fillingQueues = await node.broker.fillingQueues()
        condition.withheldJobs = await node.broker.withheldJobs()
        condition.shortage = node.broker.shortage
        condition.storedData = StoredDataUsage(
            sessions: node.broker.sessionUsage,
            retainedCount: node.broker.retainedCountUsage,
            retainedBytes: node.broker.retainedByteUsage
        )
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

    /// - Parameter check: compares the nodes as `node check` does. It is not called if a recent result can be reused.
    ///   Nil for a node without links.
    package func respond(
        _ request: AlertsRequest,
        on node: StatusCollector,
        check: (@Sendable () async throws -> CheckRequest.Response)?
    ) async throws -> AlertsRequest.Response {
        let own: [Alert] = await self.localAlerts(try await node.respond(), of: node)
        if request.local == true { return AlertsRequest.Response(items: own, nodes: []) }
        return try await self.survey(from: node, own: own, check: check)
    }

    /// The alerts of the whole cluster.
    package func survey(
        from node: StatusCollector,
        own: [Alert],
        check: (@Sendable () async throws -> CheckRequest.Response)?
    ) async throws -> AlertsRequest.Response {
        async let survey: BridgeSurvey = BridgeSurvey.take(from: node)
        async let others: AlertsRequest.Response = Self.queryPeers(of: node)
        // The list fails only if a node stops in the middle of it, which the other alerts report.
        async let stations: StationsRequest.Response? = try? StationsRequest().respond(on: node)
        let comparison: Task<CheckRequest.Response, any Error>? = check.map(self.recentCheck)
        let peers: AlertsRequest.Response = await others
        let dead = await AbsentMembers(gossip: node.gossip, cluster: node.cluster).dead
        let bridges: BridgeListRequest.Response = await survey.list
        let stationAlert: Alert? = await stations.flatMap(self.alert(about:))
        return AlertsRequest.Response(
            merging: own + peers.items + [stationAlert].compactMap(\.self),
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
        _ check: @escaping @Sendable () async throws -> CheckRequest.Response
    ) -> Task<CheckRequest.Response, any Error> {
        self.lastCheck.withLock { last in
            if let last, .now() < last.start + Self.checkInterval { return last.task }
            let task: Task<CheckRequest.Response, any Error> = Task { try await check() }
            last = (.now(), task)
            return task
        }
    }

    private static func queryPeers(of node: StatusCollector) async -> AlertsRequest.Response {
        var request: AlertsRequest = AlertsRequest()
        request.local = true
        let (responses, missing) = await node.queryPeers(request, within: Self.peerTimeout)
        return AlertsRequest.Response(items: responses.flatMap(\.body.items), nodes: missing)
    }
}
