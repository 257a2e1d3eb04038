import NIOCore
import TestSupport

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// Adds a line to the trace whenever a process gains or loses a copy of one message in memory.
final class MessageTracker {
    private let number: String
    private var places: [String] = []

    init?() {
        guard let number = TestEnvironment.text("DUNLIN_SIMULATION_MESSAGE") else { return nil }
        self.number = number
    }

    func update(_ links: ClusterService.Links, in simulation: ClusterSimulation) {
        let shards = simulation.time.onAllLoops { links.failover.broker?.shards.map(\.value) ?? [] }
        let places = (shards.flatMap(self.places(in:)) + self.places(in: links)).sorted()
        guard places != self.places else { return }
        self.places = places
        simulation.log("\(links.hub.configuration.name) holds message \(self.number) in \(places)")
    }

    private func places(in shard: Shard) -> [String] {
        var places: [String] = []
        for session in shard.sessions.values {
            let name = "\(session.clientID.text) (\(session.phase))"
            if self.isIn(session.state.queue) { places.append("the queue of \(name)") }
            if let cutover = session.cutover, self.isIn(cutover.copies) { places.append("the crossing of \(name)") }
            if session.delayedWill?.payload == Array(self.number.utf8) { places.append("the will of \(name)") }
        }
        return places
    }

    private func places(in links: ClusterService.Links) -> [String] {
        var held: [(String, [ByteBuffer]?)] = []
        for (name, peer) in links.hub.peers { held.append(("the link to \(name)", peer.outgoing.sender.heldRecords)) }
        for (name, absent) in links.hub.absentPeers {
            held.append(("the backlog of \(name)", absent.sender?.heldRecords))
        }
        for (node, absent) in links.failover.orphaned {
            held.append(("the backlog of \(node)", absent.sender?.heldRecords))
        }
        for segment in links.failover.outbox?.queue.segments ?? [] {
            held.append(("the outbox (\(segment.progress.label))", segment.records.map { [$0] }))
        }
        return held.flatMap { place, buffers in
            var places: [String] = []
            for records in buffers ?? [] {
                OutboxRecords.forEach(in: records) {
                    if self.matches($0) { places.append($0.groups.isEmpty ? place : "\(place), as a job") }
                }
            }
            return places
        }
    }

    private func isIn(_ log: SessionQueue) -> Bool {
        var isFound = false
        for entry in log.entries where entry.length > 0 {
            log.withRecord(of: entry) {
                if let message = MessageRecord.read($0), self.matches(message) { isFound = true }
            }
        }
        return isFound
    }

    private func matches(_ message: MessageView) -> Bool { message.payload.elementsEqual(self.number.utf8) }
}
