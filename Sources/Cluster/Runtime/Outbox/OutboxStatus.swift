import DunlinClusterCore

/// The part of a node's outbox that is for one member.
package struct OutboxStatus: Codable, Equatable, Sendable {
    /// The member's name; empty for messages that are being reassigned within share groups.
    package var member: String
    /// The member is absent and may have persistent sessions, so new messages for them are stored.
    package var waiting: Bool
    package var messages: Int = 0
    package var bytes: Int = 0
}

extension OutboxCoordinator {
    /// One entry for each member, sorted by name.
    var status: [OutboxStatus] {
        var parts: [String: OutboxStatus] = [:]
        for member in self.members.missing where self.isDurable {
            parts[member.name] = OutboxStatus(member: member.name, waiting: true)
        }
        for segment in self.queue.segments {
            let name: String = segment.progress.member.name
            parts[name, default: OutboxStatus(member: name, waiting: false)].messages += segment.count
            parts[name]?.bytes += segment.bytes
        }
        return parts.values.sorted { $0.member < $1.member }
    }
}
