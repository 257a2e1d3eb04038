/// A member that is absent and not forgotten, or a former data directory whose sessions are missing.
package struct MemberAbsence: Hashable, Sendable {
    /// Where the member's persistent sessions are.
    package enum Sessions: Sendable {
        /// Other nodes have the sessions, or the member had none.
        case recovered
        /// A failover is running, was interrupted after the sessions had migrated, or has used a replica that may have
        /// lacked some of them.
        case unconfirmed
        case missing
    }

    package var name: String
    package var address: String = ""
    package var hasLeft: Bool = false
    package var sessions: Sessions
    /// The node that has replaced the member. It is set only if the member's sessions are recovered.
    package var replacedBy: String?
    /// The member has left gracefully and was replaced, but its replacement has since left, or been replaced or
    /// forgotten.
    package var hasLostReplacement: Bool = false
    /// For a former data directory, the name of its member.
    package var directoryMember: String?

    package init(name: String, sessions: Sessions) {
        self.name = name
        self.sessions = sessions
    }
}

extension MemberRegister {
    /// The absences, sorted by name.
    ///
    /// - Parameter awaited: the absent members for whose sessions this node stores messages.
    package func absences(awaited: [NodeID], failovers: FailoverCore, isPresent: (String) -> Bool) -> [MemberAbsence] {
        let promoted = Set(failovers.pendingPromotions.map(\.name))
        let names = Set(self.entries.filter { !$0.value.isForgotten }.keys).union(awaited.map(\.name))
        var absences = names.filter { !isPresent($0) }.map { name in
            var absence = MemberAbsence(name: name, sessions: .recovered)
            absence.address = self.entries[name]?.address ?? ""
            absence.hasLeft = self.entries[name]?.hasLeft == true
            if let process = awaited.first(where: { $0.name == name }) {
                let isAdopted = self.entries[name].map { $0.isAdopted && $0.epoch == process.epoch } ?? false
                absence.sessions =
                    isAdopted || promoted.contains(name) || failovers.isRecovered(process) ? .unconfirmed : .missing
            } else {
                absence.replacedBy = self.entries[name]?.replacedBy
                if absence.hasLeft, let replacement = absence.replacedBy, !isPresent(replacement) {
                    absence.hasLostReplacement = self.entries[replacement].map(\.isGone) ?? false
                }
            }
            return absence
        }
        for (label, directory) in self.directories where !directory.isSettled && !promoted.contains(directory.member) {
            let process = NodeID(name: directory.member, epoch: directory.epoch)
            guard !failovers.heldReplicas.values.joined().contains(where: { $0.namesReplica(of: process) }) else {
                continue
            }
            var absence = MemberAbsence(name: label, sessions: .missing)
            absence.directoryMember = directory.member
            absences.append(absence)
        }
        return absences.sorted { $0.name < $1.name }
    }
}

extension NodeID {
    /// Whether this identifies a replica of `process`. A replica has the name of its primary, with a suffix if its
    /// promotion was interrupted and the member has returned.
    func namesReplica(of process: NodeID) -> Bool {
        self == process || self.epoch == process.epoch && self.name.hasPrefix(process.name + "~")
    }
}
