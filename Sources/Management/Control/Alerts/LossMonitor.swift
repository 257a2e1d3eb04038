import LocalBroker
import Logging
import NIOCore
import Support
import Synchronization

/// Collects a node's `LossRecords` from its broker, links, bridges and storage.
package final class LossMonitor: Sendable {
    private struct State {
        var records: LossRecords
        var linkTotal: UInt64 = 0
        var linkLogged: UInt64 = 0
        var linkLines = WindowedRateLimit(in: .minutes(1))
        var bridgeTotals: [String: UInt64] = [:]
    }

    private let broker: Broker
    private let logger: Logger
    private let state: Mutex<State>

    init(_ records: LossRecords, broker: Broker, logger: Logger) {
        self.broker = broker
        self.logger = logger
        self.state = Mutex(State(records: records))
    }

    /// The records, including the broker's latest losses. It can be called after the broker has stopped.
    package func records() -> LossRecords {
        self.state.withLock { state in
            for loss in self.broker.discards.takeLosses() { state.records.add(loss, at: Self.now) }
            if let corruption: StorageSection.Corruption = self.broker.storageStatus.flatMap({
                StorageSection($0).corruption
            }) {
                state.records.add(corruption, at: Self.now)
            }
            return state.records
        }
    }

    /// Records the growth of counters. Concurrent readings can arrive out of order, so lower values are ignored.
    func onCounters(links: UInt64, bridges: [BridgesRequest.Item]) {
        let unlogged: UInt64 = self.state.withLock { state in
            let before: [String: UInt64] = exchange(&state.bridgeTotals, with: [:])
            for bridge in bridges where bridge.state != .orphaned {
                let known: UInt64 = before[bridge.name] ?? 0
                if bridge.rejected > known {
                    state.records.add(rejected: bridge.rejected - known, bridge: bridge.name, at: Self.now)
                }
                state.bridgeTotals[bridge.name] = max(known, bridge.rejected)
            }
            if links > state.linkTotal {
                state.records.add(lostOnLinks: links - exchange(&state.linkTotal, with: links), at: Self.now)
            }
            guard links > state.linkLogged, state.linkLines.take(.now()) else { return 0 }
            return links - exchange(&state.linkLogged, with: links)
        }
        guard unlogged > 0 else { return }
        self.logger.warning(
            "discarded messages that could not be sent to other nodes",
            metadata: ["messages": "\(unlogged)"]
        )
    }

    package func alerts() -> [Alert] { self.records().alerts(of: self.broker.identity.name) }

    package func dismiss(_ alerts: [Alert]) {
        self.state.withLock { state in
            if alerts.contains(where: { $0.knownKind == .storageCorrupt }) { self.broker.forgetCorruption() }
            state.records.remove(alerts)
        }
    }

    private static var now: String { TimeText.of(milliseconds: TimeText.now) }
}
