package import DunlinClusterTypes

/// What a node stores about the members that have a data directory. A record lasts until its member is forgotten.
///
/// A value without I/O or clock. `MemberRecordKeeper` drives it.
package struct MemberRecords: Codable, Hashable, Sendable {
    package struct Record: Codable, Hashable, Sendable {
        /// The boot epochs of the member and of this node when they last linked.
        package var epoch: UInt64
        package var ownEpoch: UInt64
        /// The identifier of the member's data directory; nil in a record about a member of release 0.4.0.
        package var directory: UInt64?
        package var hasLeft: Bool = false
        /// The member's last completed failover.
        package var failoverRecord: LinkHello.FailoverRecord?
        package var order: ProcessOrder?
        /// The member's previous data directory, until that directory is retired.
        package var replaced: RetiredDirectory?

        private enum CodingKeys: String, CodingKey {
            case epoch, ownEpoch, directory, hasLeft
            case failoverRecord = "successor"
            case order, replaced
        }
    }

    /// The maximum number of members, and also of retired directories. The oldest are dropped first.
    package static let countMax: Int = 256

    package private(set) var members: [String: Record] = [:]
    package private(set) var retired: [RetiredDirectory] = []
    /// The replicated member register; nil in records that release 0.5.0 wrote.
    package var register: MemberRegister?

    package init() {}

    package func isRetired(_ directory: DataDirectoryID, usedBy process: NodeID) -> Bool {
        let entries: [RetiredDirectory] = self.retired.filter { $0.id == directory.value }
        return !entries.isEmpty && !entries.contains { $0.epoch == process.epoch }
    }

    package func isOtherDirectory(_ directory: DataDirectoryID?, of name: String) -> Bool {
        guard let directory, let known: UInt64 = self.members[name]?.directory else { return false }
        return !directory.continues(known)
    }

    package mutating func onLinked(_ node: NodeID, directory: DataDirectoryID?, ownEpoch: UInt64) {
        var record: Record = self.members[node.name] ?? Record(epoch: node.epoch, ownEpoch: ownEpoch)
        if self.isOtherDirectory(directory, of: node.name), let id: UInt64 = record.directory {
            record.replaced = RetiredDirectory(id: id, epoch: record.epoch)
        }
        record.epoch = node.epoch
        record.ownEpoch = ownEpoch
        record.directory = directory?.value
        record.hasLeft = false
        if self.members[node.name] == nil, self.members.count >= Self.countMax,
            let oldest: String = self.members.min(by: {
                ($0.value.ownEpoch, $0.value.epoch) < ($1.value.ownEpoch, $1.value.epoch)
            })?.key
        {
            self.members[oldest] = nil
        }
        self.members[node.name] = record
    }

    package mutating func onLeft(_ name: String) {
        self.members[name]?.hasLeft = true
    }

    /// Removes this node's own record, or that of a member that now runs without a data directory.
    package mutating func remove(_ name: String) {
        self.members[name] = nil
    }

    package mutating func onForgotten(_ name: String) {
        guard let record: Record = self.members.removeValue(forKey: name) else { return }
        if let replaced: RetiredDirectory = record.replaced { self.retire(replaced) }
        if let id: UInt64 = record.directory { self.retire(RetiredDirectory(id: id, epoch: record.epoch)) }
    }

    /// Adds a peer's retired directories. Nothing is added once this node's list is full, so that two nodes cannot
    /// displace each other's entries forever.
    package mutating func learn(_ directories: [RetiredDirectory], isPresent: (String) -> Bool) {
        for directory in directories where !self.retired.contains(directory) && self.retired.count < Self.countMax {
            self.retired.append(directory)
            self.members = self.members.filter { $0.value.directory != directory.id || isPresent($0.key) }
        }
    }

    /// Records the failovers, and retires the replaced directories whose sessions were recovered.
    ///
    /// - Parameter isEstablished: whether a member's new directory has been in use for a long time. Until then, the
    ///   previous one may merely have failed to mount, and may return with messages that an old replica lacked.
    package mutating func update(from core: FailoverCore, isEstablished: (String) -> Bool) {
        for (name, record) in self.members {
            self.members[name]?.failoverRecord = core.failoverRecords[name]
            self.members[name]?.order = core.processOrders[name]
            guard let replaced: RetiredDirectory = record.replaced,
                let failoverRecord: LinkHello.FailoverRecord = core.failoverRecords[name],
                failoverRecord.epoch == replaced.epoch && !failoverRecord.mayBeStale || isEstablished(name)
            else { continue }
            self.members[name]?.replaced = nil
            self.retire(replaced)
        }
    }

    private mutating func retire(_ directory: RetiredDirectory) {
        if !self.retired.contains(directory) { self.retired = self.retired.suffix(Self.countMax - 1) + [directory] }
    }
}
