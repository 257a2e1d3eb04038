import LocalBroker
import Support

/// How close a node's sessions and retained messages are to their limits, and the resulting alerts.
struct StoredDataUsage: Sendable {
    private static let warningPercent: Int = 80
    /// The retained store refuses a message that does not fit, so its bytes usually stay just below the limit.
    private static let fullBytesPercent: Int = 99

    var sessions: LimitUsage = LimitUsage(used: 0, limit: .max)
    var retainedCount: LimitUsage = LimitUsage(used: 0, limit: .max)
    var retainedBytes: LimitUsage = LimitUsage(used: 0, limit: .max)

    func alerts(of node: String) -> [Alert] {
        [self.sessionAlert(of: node), self.retainedAlert(of: node)].compactMap { $0 }
    }

    private func sessionAlert(of node: String) -> Alert? {
        guard self.sessions.percent >= Self.warningPercent else { return nil }
        let isFull: Bool = self.sessions.percent >= 100
        let effect: String = isFull ? ", so it refuses new persistent sessions" : ""
        return Alert(
            .sessionLimit,
            isFull ? .critical : .warning,
            node: node,
            "Node \(node) counts \(self.sessions.used) sessions against a limit of \(self.sessions.limit)\(effect).",
            advice:
                """
                Look in '\(ProgramName.current) clients' for a program that keeps changing its client ID, and end its \
                sessions. Otherwise add memory or set --max-sessions, whose default follows --memory-mark and includes \
                the sessions that the node would adopt in a failover.
                """
        )
    }

    private func retainedAlert(of node: String) -> Alert? {
        let (count, bytes) = (self.retainedCount, self.retainedBytes)
        // A limit of 0 turns retained messages off, and an alert about that would never end.
        guard count.limit > 0, bytes.limit > 0 else { return nil }
        guard max(count.percent, bytes.percent) >= Self.warningPercent else { return nil }
        let isFull: Bool = count.percent >= 100 || bytes.percent >= Self.fullBytesPercent
        let effect: String = isFull ? ", so it refuses retained messages for new topics" : ""
        return Alert(
            .retainedLimit,
            isFull ? .critical : .warning,
            node: node,
            """
            Node \(node) retains \(count.used) of at most \(count.limit) messages, with \(StatusText.bytes(bytes.used)) \
            of at most \(StatusText.bytes(bytes.limit))\(effect).
            """,
            advice:
                """
                Look in '\(ProgramName.current) retained' for a program that keeps using new topics, and delete its \
                messages. Otherwise add memory or set --max-retained-messages and --max-retained-bytes, whose defaults \
                follow --memory-mark.
                """
        )
    }
}
