package import DunlinClusterTypes

/// The replicated part of the member records: who belongs to the cluster, and who has left, been replaced or been
/// forgotten. Merging is commutative, so all nodes reach the same register.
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
        /// Its promoted replica has handed over all sessions, although that failover may not have ended.
        package var isAdopted: Bool = false
        package var replacedBy: String?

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
        /// The last process that used it.
        package var epoch: UInt64
        /// Its sessions were recovered or given up, or it had none.
        package var isSettled: Bool
    }

    private static let countMax: Int = 512

    package private(set) var entries: [String: Entry] = [:]
    /// By `label`.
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

    /// Adds a member that is known only from an earlier release.
    package mutating func presume(_ node: NodeID, address: String = "", hasLeft: Bool = false) {
        guard self.entries[node.name] == nil else { return }
        self.entries[node.name] = Entry(generation: 0, epoch: node.epoch, address: address, hasLeft: hasLeft)
        self.trim()
    }

    package mutating func onLeft(_ name: String) {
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

    /// - Parameter name: that of a member, or the label of a former directory.
    package mutating func onForgotten(_ name: String) {
        self.entries[name]?.isForgotten = true
        self.directories[name]?.isSettled = true
        self.settleDirectories { $0.name == name }
    }

    package mutating func onDirectoryReplaced(_ id: UInt64, of process: NodeID, hadSessions: Bool) {
        let directory = FormerDirectory(member: process.name, epoch: process.epoch, isSettled: !hadSessions)
        self.add(directory, as: Self.label(ofDirectory: id, of: process.name))
        self.trim()
    }

    package mutating func onDirectoryInUse(_ directory: DataDirectoryID, by member: String) {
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

    /// Skips the entry of this node, and entries with texts that no node can have.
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

    /// Drops the oldest entries that need no attention, and then the oldest others.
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
