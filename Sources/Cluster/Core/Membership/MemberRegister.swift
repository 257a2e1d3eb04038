import DunlinClusterTypes

/// The replicated part of `MemberTable`: who belongs to the cluster, and who has left, been replaced or been
/// forgotten.
///
/// Gossip remembers a dead member only for a limited time. A repair can take months, however, and the
/// operator must be alerted for all that time, whichever nodes restart or join. Each node therefore stores this
/// register, and sends it to its peers: all of it on each new link, and then its changes (`MemberKeeper`).
///
/// An `Entry` records facts about a member, such as that it has left. A `FormerDirectory` records that a member has
/// returned with another data directory, and whether the sessions in the previous one are accounted for. Whether a
/// member is *absent* is not recorded, because that is each node's own observation (see `absences`).
///
/// The invariant: merging is commutative, associative and idempotent, so all nodes reach the same register without
/// coordination. Within one *generation* of an entry, facts are only added. A node that is linked with the member
/// withdraws them by raising the generation, and the higher generation wins.
///
/// For example, member C fails, and its entry stays unchanged while A and B report it as absent. A adopts its sessions
/// and sets `isAdopted`. A new node D joins, receives the register, and sets `replacedBy` (`ReplacementChoice`). If C
/// returns after all, the first node that links with it starts a new generation without these facts.
///
/// Failures:
/// - A network partition lets both sides change an entry. In the same generation and epoch their facts are combined.
///   Otherwise the higher generation wins, and then the higher epoch.
/// - A merge brings in a fact about a member that is running. A node that is linked with it refutes that at the next
///   heartbeat. A node never merges the entry for itself.
/// - Two new nodes replace the same member. The first name in sort order wins, and the other node chooses again.
/// - The register is full. It drops the oldest items, beginning with those that need no attention.
///
/// A value without I/O or clock. `MemberKeeper` stores it, and `docs/internals/absent-members.md` has its format.
package struct MemberRegister: Codable, Hashable, Sendable {
    package struct Entry: Codable, Hashable, Sendable {
        /// Rises whenever the member returns, which clears the facts below. It is 1 for a new name, and 0 for an entry
        /// that was derived from the data of an earlier release.
        package var generation: UInt32
        package var epoch: UInt64
        /// The gossip address; empty if it is unknown.
        package var address: String
        package var hasLeft: Bool = false
        package var isForgotten: Bool = false
        /// The member's promoted replica has handed over all sessions, although the failover may not have ended.
        package var isAdopted: Bool = false
        package var replacedBy: String?

        /// Whether the member has left, or has been replaced or forgotten.
        var isGone: Bool { self.hasLeft || self.isForgotten || self.replacedBy != nil }

        fileprivate func merged(with other: Entry) -> Entry {
            let (own, theirs) = ((self.generation, self.epoch), (other.generation, other.epoch))
            guard own == theirs else { return own > theirs ? self : other }
            var merged = self
            merged.address = max(self.address, other.address)
            merged.hasLeft = self.hasLeft || other.hasLeft
            merged.isForgotten = self.isForgotten || other.isForgotten
            merged.isAdopted = self.isAdopted || other.isAdopted
            merged.replacedBy = [self.replacedBy, other.replacedBy].compactMap(\.self).min()
            return merged
        }
    }

    /// A data directory whose member has returned with another one.
    package struct FormerDirectory: Codable, Hashable, Sendable {
        package var member: String
        /// The boot epoch of the last process that used the directory.
        package var epoch: UInt64
        /// The directory's sessions were recovered or given up, or the directory had no sessions.
        package var isSettled: Bool
    }

    private static let countMax: Int = 512

    package private(set) var entries: [String: Entry] = [:]
    /// The former directories, keyed by `label(ofDirectory:of:)`.
    package private(set) var directories: [String: FormerDirectory] = [:]

    package init() {}

    package var isEmpty: Bool { self.entries.isEmpty && self.directories.isEmpty }

    /// The name by which an operator refers to a former directory.
    package static func label(ofDirectory id: UInt64, of member: String) -> String {
        "\(String(member.unicodeScalars.prefix(60)))~\(DataDirectoryID(value: id))"
    }

    /// Whether this process had a former directory whose sessions are neither recovered nor given up.
    package func awaitsSessions(of process: NodeID) -> Bool {
        self.directories.values.contains { !$0.isSettled && NodeID(name: $0.member, epoch: $0.epoch) == process }
    }

    // MARK: Observations

    package mutating func onPresent(_ node: NodeID, address: String) {
        let known = self.entries[node.name]
        var entry = Entry(generation: known?.generation ?? 1, epoch: node.epoch, address: address)
        guard entry != known else { return }
        if known != nil { entry.generation = min(max(entry.generation, 1), .max - 1) + 1 }
        self.entries[node.name] = entry
        self.trim()
    }

    /// Adds a member found in the data of an earlier release, which had no register. An existing entry is kept.
    package mutating func presume(_ node: NodeID, address: String = "", hasLeft: Bool = false) {
        guard self.entries[node.name] == nil else { return }
        self.entries[node.name] = Entry(generation: 0, epoch: node.epoch, address: address, hasLeft: hasLeft)
        self.trim()
    }

    mutating func onLeft(_ name: String) {
        self.entries[name]?.hasLeft = true
    }

    /// - Parameter replica: the name and boot epoch under which the sessions' replica was promoted.
    package mutating func onAdopted(_ replica: NodeID) {
        if self.entries[replica.name]?.epoch == replica.epoch { self.entries[replica.name]?.isAdopted = true }
        self.settleDirectories { replica.namesReplica(of: $0) }
    }

    package mutating func onReplaced(_ name: String, by replacement: String) {
        self.entries[name]?.replacedBy = replacement
    }

    /// - Parameter name: the name of a member, or the label of a former directory.
    mutating func onForgotten(_ name: String) {
        self.entries[name]?.isForgotten = true
        self.directories[name]?.isSettled = true
        self.settleDirectories { $0.name == name }
    }

    mutating func onDirectoryReplaced(_ id: UInt64, of process: NodeID, hadSessions: Bool) {
        let directory = FormerDirectory(member: process.name, epoch: process.epoch, isSettled: !hadSessions)
        self.add(directory, as: Self.label(ofDirectory: id, of: process.name))
        self.trim()
    }

    mutating func onDirectoryInUse(_ directory: DataDirectoryID, by member: String) {
        for id in [directory.value, directory.origin].compactMap(\.self) {
            self.directories[Self.label(ofDirectory: id, of: member)]?.isSettled = true
        }
    }

    package mutating func settleDirectories(where isRecovered: (NodeID) -> Bool) {
        for (label, directory) in self.directories where !directory.isSettled {
            if isRecovered(NodeID(name: directory.member, epoch: directory.epoch)) {
                self.directories[label]?.isSettled = true
            }
        }
    }

    // MARK: Replication

    /// Skips this node's own entry, and entries with names or addresses that are too long to be valid.
    package mutating func merge(_ other: MemberRegister, ownName: String) {
        func fit(_ texts: String...) -> Bool { texts.allSatisfy { $0.utf8.count <= UInt8.max } }
        for (name, entry) in other.entries where name != ownName && fit(name, entry.address, entry.replacedBy ?? "") {
            self.entries[name] = self.entries[name]?.merged(with: entry) ?? entry
        }
        for (label, directory) in other.directories where fit(label, directory.member) {
            self.add(directory, as: label)
        }
        self.trim()
    }

    package func changes(since earlier: MemberRegister) -> MemberRegister {
        var changes = MemberRegister()
        changes.entries = self.entries.filter { earlier.entries[$0.key] != $0.value }
        changes.directories = self.directories.filter { earlier.directories[$0.key] != $0.value }
        return changes
    }

    private mutating func add(_ directory: FormerDirectory, as label: String) {
        let known = self.directories[label] ?? directory
        let isNewer = directory.epoch > known.epoch || directory.epoch == known.epoch && directory.isSettled
        self.directories[label] = isNewer ? directory : known
    }

    /// Enforces `countMax` by dropping the oldest entries, beginning with those that need no attention.
    private mutating func trim() {
        func trim<Value>(_ table: inout [String: Value], rank: (Value) -> (Int, UInt64)) {
            guard table.count > Self.countMax else { return }
            let sorted = table.sorted {
                rank($0.value) == rank($1.value) ? $0.key < $1.key : rank($0.value) < rank($1.value)
            }
            for (key, _) in sorted.dropLast(Self.countMax) { table[key] = nil }
        }
        trim(&self.entries) { ($0.isForgotten || $0.replacedBy != nil ? 0 : 1, $0.epoch) }
        trim(&self.directories) { ($0.isSettled ? 0 : 1, $0.epoch) }
    }
}
