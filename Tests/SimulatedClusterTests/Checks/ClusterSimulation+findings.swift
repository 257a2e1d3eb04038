import Protocol

/// Collects and describes findings. Times are in milliseconds, as in the trace.
extension ClusterSimulation {
    /// Records a finding. A violation ends the run, unless `isSurvey` is set so that the run goes on to check for loss.
    ///
    /// - Parameter since: when the delivery in question began.
    func report(
        _ kind: Finding.Kind,
        cause: Finding.Cause? = nil,
        scope: Finding.Scope = .single,
        since: UInt64,
        _ text: String
    ) {
        let isStrict: Bool = self.ledger.isScripted && self.ledger.reportsAllAnomalies
        let isCounted =
            cause == nil && kind != .missingWill && !self.ledger.isScripted
            && self.ledger.windows.onlyCountsAnomalies(from: since, to: self.time.now)
        let finding = Finding(kind: kind, cause: isStrict ? nil : cause, text: text, isCounted: isCounted, scope: scope)
        self.findings.append(finding)
        self.log(finding.line)
        if finding.isViolation, !self.isSurvey { self.reportViolation(finding.line) }
    }

    func describe(_ receipt: ClusterLedger.Receipt, of client: Int) -> String {
        let visit = self.ledger.clients[client].visits[receipt.visit]
        let session: String = self.clients[client].isPersistent ? "persistent" : "clean"
        let release: String = receipt.releasedAt.map { ", PUBREL at \($0 / 1_000_000)" } ?? ""
        return "to c\(client) at \(receipt.time / 1_000_000) from n\(visit.node) (process \(visit.epoch), "
            + "connection \(receipt.visit) since \(visit.time / 1_000_000), \(session) session \(receipt.generation), "
            + "\(receipt.qos), packet \(receipt.packetID)\(release))"
    }

    func describeFaults(since time: UInt64) -> String {
        var parts: [String] = ["\(self.nodes.count) nodes", "\(self.replicas) replicas"]
        for exit in self.faults.exits where exit.time >= time {
            let verb: String = exit.isGraceful ? "stopped" : "failed"
            parts.append("n\(exit.node) \(verb) at \(exit.time / 1_000_000) with replicas at \(exit.replicas)")
        }
        let all = self.faults.separated(from: time)
        for gap in all {
            let hasMirror = all.contains { $0.observer == gap.target && $0.target == gap.observer && $0.end == gap.end }
            guard gap.observer < gap.target || !hasMirror else { continue }
            parts.append("n\(gap.observer)|n\(gap.target) \(gap.start / 1_000_000)-\(gap.end / 1_000_000)")
        }
        return parts.joined(separator: ", ")
    }
}
