import DunlinClusterCore
import LocalBroker

/// Converts between the links' table changes and the broker's route changes.
extension TableChange {
    init(_ change: RouteChange) {
        self.init(
            filter: change.filter,
            interest: change.interest.map { $0.qos | ($0.isPersistent ? Self.persistentBit : 0) },
            members: change.interest.map { min($0.online, 1 << 26) << 1 | ($0.offline == .none ? 0 : 1) } ?? 0
        )
    }
}

extension RouteChange {
    init(_ change: TableChange) {
        // A share group without members comes from `DepartedShares`.
        let absent: OfflineMembers = change.members == 0 && change.isShared ? .departed : .none
        self.init(
            filter: change.filter,
            interest: change.interest.map { byte in
                RouteInterest(
                    qos: byte & ~TableChange.persistentBit,
                    isPersistent: byte & TableChange.persistentBit != 0,
                    online: change.members >> 1,
                    offline: change.members & 1 == 0 ? absent : .waiting
                )
            }
        )
    }
}
