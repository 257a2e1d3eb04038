package import Cluster
import DunlinClusterCore
package import Gossip

/// The members that are not running, as `members`, `check`, `forget` and the alerts see them.
///
/// They come from the member records. Gossip only adds nodes without links, which have no records.
package struct AbsentMembers: Sendable {
    /// Sorted by name.
    private(set) var all: [MemberAbsence] = []

    /// The members with a data directory, for which this node keeps deletions and ended sessions.
    private(set) var durable: Set<String> = []

    init() {}

    package init(gossip: GossipNode?, cluster: ClusterService?) async {
        let members = await gossip?.members() ?? []
        var all = await cluster?.absences() ?? []
        var unrecorded = members.filter {
            $0.tags["role"] == "dunlin" && (cluster == nil || $0.tags[ClusterService.linkTag] == nil)
        }.map(\.name)
        var stopped = members.filter { $0.state == .left }.map(\.name)
        if cluster == nil {
            stopped += await gossip?.stoppedMembers() ?? []
            unrecorded += await gossip?.stoppedMembers() ?? []
        }
        all += Set(unrecorded).subtracting(all.map(\.name)).map { MemberAbsence(name: $0, sessions: .recovered) }
        for index in all.indices where stopped.contains(all[index].name) { all[index].hasLeft = true }
        let running = Set(members.filter { $0.isReachable || $0.isLocal }.map(\.name))
        self.all = all.filter { !running.contains($0.name) }.sorted { $0.name < $1.name }
        self.durable = await cluster?.absentDurableMembers() ?? []
    }

    private var unreplaced: [MemberAbsence] { self.all.filter { $0.replacedBy == nil && $0.directoryMember == nil } }

    /// The members that have failed and are not replaced.
    package var dead: [String] { self.unreplaced.filter { !$0.hasLeft }.map(\.name) }

    /// The members with a data directory that left and were replaced, and whose replacement is now gone too. They raise
    /// an alert, because each uses storage until it is forgotten, and repeated replacements would accumulate them
    /// unnoticed.
    private var accumulated: [MemberAbsence] {
        self.all.filter { $0.hasLostReplacement && self.durable.contains($0.name) }
    }

    var alerts: [Alert] {
        (self.unreplaced + self.accumulated).map { $0.hasLeft ? Alert.stopped($0.name) : Alert.dead($0.name) }
            + self.all.filter { $0.sessions == .missing }.map(Alert.sessionsMissing)
    }

    /// The `node check` differences for missing sessions, except those of members that are already reported as dead.
    package var differences: [CheckRequest.Difference] {
        self.all.filter { $0.sessions == .missing && !self.dead.contains($0.name) }.map {
            CheckRequest.Difference(
                kind: .sessions,
                node: $0.name,
                message: "the persistent sessions of \($0.name) are on no running node"
            )
        }
    }
}
