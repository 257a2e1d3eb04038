import Cluster
package import DunlinControl
import LocalBroker
import Protocol
import Support
import Synchronization

/// The node's recent events and log lines, kept for later requests.
package struct RecentEvents: Sendable {
    package let events = RecentEntries<EventsRequest.Recorded>(countMax: 4096, bytesMax: 1 << 20)
    /// The recent log lines, if the log handler adds them.
    package let lines: RecentEntries<String>

    package init(lines: RecentEntries<String> = Self.makeLines()) {
        self.lines = lines
    }

    package static func makeLines() -> RecentEntries<String> { RecentEntries(countMax: 4096, bytesMax: 256 << 10) }
}

extension ClusterNode {
    /// Starts recording events into a history. Does nothing if the node already has one.
    package func keep(_ history: RecentEvents) {
        let isFirst = self.state.withLock { state in
            guard state.history == nil else { return false }
            state.history = history
            return true
        }
        guard isFirst else { return }
        self.servePeerRequests()
        self.broker.keepStatusHistory()
        if self.cluster != nil {
            self.broker.atEachSample { [weak self] in
                if let self { await self.peerHistories.update(on: self.statusCollector) }
            }
        }
        let events = history.events
        self.broker.onClientChange { events.note(.change($1), of: $0) }
        let clients = self.broker.events([.refused])
        // Both tasks end when the node stops.
        Task { for await event in clients { events.add(event) } }
        let members = self.memberFeed.events()
        Task {
            for await change in members where change.kind != .updated {
                let (kind, name) = (change.kind, change.member.name)
                events.note(.other(kind: "node-\(kind)") { "node \(kind): \(name.logged)" }, of: nil)
            }
        }
    }

    var history: RecentEvents? { self.state.withLock(\.history) }
}

extension RecentEntries<EventsRequest.Recorded> {
    fileprivate func add(_ event: BrokerEvent) {
        switch event {
        case .refused(let info, let reason):
            // Only the client ID is kept, not the rest of the client's details.
            let id = info.clientID
            self.note(.other(kind: "refused") { "refused: \(id.logged), \(reason.meaning) (\(reason))" }, of: id)
        case .missed: self.note(.other(kind: "missed") { "\(event)" }, of: nil)
        default: break
        }
    }
}
