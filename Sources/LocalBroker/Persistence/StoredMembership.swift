package import DunlinClusterTypes
import DunlinStorage
import NIOCore

/// The stored settings that identify this data directory to the cluster, and the other members to this node.
struct StoredMembership: Sendable {
    private static let announcedEpochName: String = "announced-epoch"

    /// The member records, in an encoding that the cluster module defines.
    var records: String?
    private(set) var isolation: IsolationStart?
    private var id: String?
    private var origin: String?
    /// Set if an earlier process started with its clock behind: the boot epoch that it stored, and the higher epoch
    /// that gossip gave it instead.
    private(set) var renumbering: (stored: UInt64, announced: UInt64)?

    /// The directory is a backup that no process has used yet.
    var isRestored: Bool { self.id == nil && self.origin != nil }

    /// Reads a stored setting. Settings of other kinds are ignored.
    mutating func add(_ setting: Stored.Setting) {
        switch setting.name {
        case Stored.Setting.memberRecordsName: self.records = setting.value
        case IsolationStart.settingName: self.isolation = IsolationStart(setting.value)
        case Stored.Setting.directoryIDName: self.id = setting.value
        case Stored.Setting.directoryOriginName: self.origin = setting.value
        case Self.announcedEpochName:
            let epochs: [UInt64] = setting.value.split(separator: " ").compactMap { UInt64($0) }
            if epochs.count == 2 { self.renumbering = (epochs[0], epochs[1]) }
        default: break
        }
    }

    /// The data directory's stored ID, or a new one. An ID is valid only for one node name, so that nodes with cloned
    /// disks get different IDs.
    func directoryID(for name: String) -> DataDirectoryID {
        func parse(_ value: String?) -> DataDirectoryID? {
            let fields: [Substring] = value?.split(separator: " ", maxSplits: 1) ?? []
            return fields.count == 2 && fields[1] == name ? DataDirectoryID(String(fields[0])) : nil
        }
        return parse(self.id) ?? DataDirectoryID(value: .random(in: 0 ... .max), origin: parse(self.origin)?.value)
    }

    static func setting(_ id: DataDirectoryID, of name: String) -> Stored.Setting {
        Stored.Setting(name: Stored.Setting.directoryIDName, value: "\(id) \(name)")
    }

    fileprivate static func setting(epoch: UInt64, announcedAs announced: UInt64) -> Stored.Setting {
        Stored.Setting(name: Self.announcedEpochName, value: "\(epoch) \(announced)")
    }
}

/// The methods are for the link loop only.
extension Broker {
    /// Nil without a data directory.
    package var directoryID: DataDirectoryID? { self.storage?.host.directoryID }

    /// The member records that were stored at startup.
    package var storedMemberRecords: String? { self.storage?.host.membership.records }

    package func storeMemberRecords(_ text: String) {
        self.storeIfDurable(Stored.Setting(name: Stored.Setting.memberRecordsName, value: text))
    }

    /// Stores the boot epoch by which other nodes know this process, if that is higher than its own.
    package func storeAnnouncedEpoch(_ epoch: UInt64) {
        self.storeIfDurable(StoredMembership.setting(epoch: self.identity.bootEpoch, announcedAs: epoch))
    }

    /// Gives the data directory a new ID from the next start on.
    package func renewDirectoryID() {
        let id = DataDirectoryID(value: .random(in: 0 ... .max), origin: self.directoryID?.value)
        self.storeIfDurable(StoredMembership.setting(id, of: self.identity.name))
    }

    private func storeIfDurable(_ setting: Stored.Setting) {
        if OutboxStorage(of: self).isDurable { self.linkShard.journal.store(.put(.setting(setting))) }
    }
}
