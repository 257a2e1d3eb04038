import LocalBroker

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage

/// The contents of a storage, as a value.
struct ModelStore: Equatable {
    private(set) var values: [StorageKey: StoredValue] = [:]

    mutating func apply(_ changes: [StorageChange]) {
        for change in changes {
            switch change {
            case .put(let value): self.values[value.key] = value
            case .delete(let key): self.values[key] = nil
            case .deleteSession(let number): self.values = self.values.filter { $0.key.session != number }
            case .deleteRetained(let topic, _): self.values[.retained(topic: topic)] = nil
            }
        }
    }

    func page(_ table: StorageTable, after key: StorageKey?, limit: Int) -> [StoredValue] {
        let after = key.map(Self.sortKey)
        return self.values.filter { $0.key.table == table }
            .map { (sortKey: Self.sortKey($0.key), value: $0.value) }
            .filter { entry in after.map { $0.lexicographicallyPrecedes(entry.sortKey) } ?? true }
            .sorted { $0.sortKey.lexicographicallyPrecedes($1.sortKey) }
            .prefix(limit).map(\.value)
    }

    /// The part of the contents that is replicated.
    var replicated: ModelStore {
        var replicated = self
        replicated.values = self.values.filter { key, _ in
            if case .setting(let name) = key { return ReplicatedChanges.isReplicated(setting: name) }
            return ReplicatedChanges.tables.contains(key.table)
        }
        return replicated
    }

    /// Orders the keys of a table.
    private static func sortKey(_ key: StorageKey) -> [UInt64] {
        switch key {
        case .setting(let name): name.utf8.map(UInt64.init)
        case .session(let number), .message(let number), .will(let number): [number]
        case .subscription(let session, let filter): [session] + filter.map(UInt64.init)
        case .delivery(let session, let message): [session, message]
        case .receipt(let session, let packetID): [session, UInt64(packetID)]
        case .retained(let topic): topic.map(UInt64.init)
        }
    }
}
