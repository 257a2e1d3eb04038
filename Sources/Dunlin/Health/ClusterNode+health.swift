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
        let question = DismissQuestion(kind: alert.kind, node: alert.node, subject: alert.subject)
        if let problem: String = try await self.dismissHandler(question).problems.first {
            throw ControlFailure(problem)
        }
    }

    /// The files whose certificates raise alerts before they expire.
    package var certificateFiles: CertificateFiles { self.alertMonitor.certificates }

    var dismissHandler: @Sendable (DismissQuestion) async throws -> DismissQuestion.Answer {
        { [service = self.healthService, status = self.statusCollector] question in
            if let problem: String = question.problem { throw ControlFailure(problem) }
            return try await question.forward(from: status, own: await service.dismiss(question))
        }
    }

    /// - Parameter refusal: set if peers may not change anything on this node.
    func addHealthRequests(to answers: inout ControlAnswers, refusal: ControlFailure?) {
        answers.add(AlertsChangedQuestion.self) { [service = self.healthService] _ in
            await service.requestSurvey()
            return [:]
        }
        answers.add(DismissQuestion.self) {
            [service = self.healthService, losses = self.alertMonitor.losses] question in
            guard let refusal else { return await service.dismiss(question) }
            return DismissQuestion.Answer(
                items: [],
                problems: losses.alerts().contains(where: question.matches) ? ["\(refusal)"] : []
            )
        }
    }

    func monitorCertificates() {
        for listener in self.configuration.broker.listeners {
            self.certificateFiles.set(
                certificate: listener.tls?.certificateFile,
                authority: listener.tls?.authorityFile,
                of: .listener(listener.name)
            )
        }
        if let files = self.configuration.linkCertificates {
            self.certificateFiles.set(
                certificate: files.certificateFile,
                authority: files.authorityFile,
                of: .listener("link")
            )
        }
        self.monitorCertificates(of: self.configuration.bridges)
    }

    func monitorCertificates(of bridges: [BridgeConfiguration]) {
        self.certificateFiles.removeBridges()
        for bridge in bridges where bridge.mayRun(on: self.name) {
            self.certificateFiles.set(
                certificate: bridge.certificateFile,
                authority: bridge.authorityFile,
                of: .bridge(bridge.name)
            )
        }
    }

    /// The running nodes, and the absent ones that have an alert.
    func healthMembers(_ alerts: [Alert]) async -> [ClusterHealth.Member] {
        var versions: [String: String] = [self.name: BrokerVersion.current]
        var states: [String: String] = [self.name: "alive"]
        for member in await self.ring?.members() ?? [] where member.tags["role"] == "dunlin" {
            versions[member.name] = member.tags["version"]
            if member.isReachable { states[member.name] = "alive" }
        }
        for alert in alerts where alert.knownKind == .memberDead || alert.knownKind == .memberStopped {
            states[alert.node] = alert.knownKind == .memberDead ? "dead" : "left"
        }
        return states.map { ClusterHealth.Member(name: $0, state: $1, version: versions[$0]) }
    }
}
