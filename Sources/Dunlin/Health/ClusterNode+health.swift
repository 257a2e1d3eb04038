import Cluster
import DunlinBridgeCore
package import DunlinControl
import Gossip
import LocalBroker

/// The cluster's health, and the alerts behind it.
extension ClusterNode {
    /// The cluster's current health, followed by a report on each change and every hour, until the node stops.
    ///
    /// A slow reader gets only the latest report.
    public func health() async -> AsyncStream<ClusterHealth> { await self.healthService.updates() }

    /// Dismisses an alert about lost or corrupt data.
    ///
    /// - Throws: an error if the alert is of another kind, or a node does not confirm the dismissal.
    public func dismiss(_ alert: ClusterHealth.Alert) async throws {
        let request = DismissRequest(kind: alert.kind, node: alert.node, subject: alert.subject)
        if let problem: String = try await self.dismissHandler(request).problems.first {
            throw ControlFailure(problem)
        }
    }

    /// The files whose certificates raise alerts before they expire.
    package var certificateFiles: CertificateFiles { self.alertMonitor.certificates }

    var dismissHandler: @Sendable (DismissRequest) async throws -> DismissRequest.Response {
        { [service = self.healthService, status = self.statusCollector] request in
            if let problem: String = request.problem { throw ControlFailure(problem) }
            return await request.forward(from: status, own: await service.dismiss(request))
        }
    }

    /// - Parameter refusal: set if peers may not change anything on this node.
    func addHealthRequests(to router: inout ControlRouter, refusal: ControlFailure?) {
        router.add(AlertsChangedRequest.self) { [service = self.healthService] _ in
            await service.requestSurvey()
            return [:]
        }
        router.add(DismissRequest.self) {
            [service = self.healthService, losses = self.alertMonitor.losses] request in
            guard let refusal else { return await service.dismiss(request) }
            return DismissRequest.Response(
                items: [],
                problems: losses.alerts().contains(where: request.matches) ? ["\(refusal)"] : []
            )
        }
    }

    func monitorCertificates() {
        for listener in self.configuration.broker.listeners {
            self.certificateFiles.set(
                certificate: listener.tls?.certificateSource,
                ca: listener.tls?.caSource,
                of: .listener(listener.name)
            )
        }
        if let sources = self.configuration.linkCertificates?.sources {
            self.certificateFiles.set(certificate: sources.certificate, ca: sources.ca, of: .listener("link"))
        }
        self.monitorCertificates(of: self.configuration.bridges)
    }

    func monitorCertificates(of bridges: [BridgeConfiguration]) {
        self.certificateFiles.removeBridges()
        for bridge in bridges where bridge.mayRun(on: self.name) {
            self.certificateFiles.set(
                certificate: bridge.certificateSource,
                ca: bridge.caSource,
                of: .bridge(bridge.name)
            )
        }
    }

    /// The running nodes, and the absent ones that have an alert.
    func healthMembers(_ alerts: [Alert]) async -> [ClusterHealth.Member] {
        var versions: [String: String] = [self.name: BrokerVersion.current]
        var states: [String: String] = [self.name: "alive"]
        for member in await self.gossip?.members() ?? [] where member.tags["role"] == "dunlin" {
            versions[member.name] = member.tags["version"]
            if member.isReachable { states[member.name] = "alive" }
        }
        for alert in alerts where alert.knownKind == .memberDead || alert.knownKind == .memberStopped {
            states[alert.node] = alert.knownKind == .memberDead ? "dead" : "left"
        }
        return states.map { ClusterHealth.Member(name: $0, state: $1, version: versions[$0]) }
    }
}
