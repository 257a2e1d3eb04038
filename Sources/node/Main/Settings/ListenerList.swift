import ArgumentParser
import DunlinControl

/// The listeners of the settings file, completed by the settings of the node.
struct ListenerList {
    /// A listener as it appears in the file.
    struct Item: Equatable {
        var source: SettingEntry.Source
        var entries: [SettingEntry]

        subscript(key: String) -> String? { self.entries.first { $0.key == key }?.values.last }
    }

    private(set) var listeners: [ListedListener] = []
    private(set) var problems: [String] = []
    /// The listeners' settings as `node config` lists them.
    private(set) var rows: [SettingsRequest.Item] = []

    /// - Parameter node: the node's settings that have a value, by key.
    /// - Throws: only if the declaration of the keys is wrong, which a test would show.
    init(_ items: [Item], node: [String: SettingEntry]) throws {
        let catalogue = SettingCatalogue(try ListedListener.parse([]))
        var names = Set(items.compactMap { $0["name"] })
        for transport in ListedListener.Transport.allCases {
            if let port = node["\(transport)-port"] {
                if port.values.last?.lowercased() != "off" { names.insert(transport.rawValue) }
                continue
            }
            let keys = ["bind", "anonymous", "max-connections", "proxy-protocol"].map { "\(transport)-\($0)" }
            self.problems += keys.filter { node[$0] != nil }.map {
                "\($0) has no effect with a listeners list: set \(transport)-port too, or move it into the list"
            }
        }
        for item in items {
            var entries = node.filter { Self.isInherited($0.key, by: item) }
            for entry in item.entries { entries[entry.key] = entry }
            var listener = try ListedListener.parse(catalogue.arguments(of: entries))
            let name = listener.name ?? Self.takeName(listener.transport.rawValue, &names)
            listener.name = name
            self.listeners.append(listener)
            self.problems += listener.conflicts(own: item.entries.map(\.key)).map { "\(item.source): \($0)" }
            self.rows += item.entries.map {
                .init(
                    setting: "listeners.\(name).\($0.key)",
                    value: $0.values.joined(separator: ", "),
                    from: "\($0.source)"
                )
            }
        }
    }

    private static func isInherited(_ key: String, by item: Item) -> Bool {
        switch key {
        // The node's settings with these names have a different meaning.
        case "name", "max-connections": false
        // The broker applies the node's files to listeners that have none of their own.
        case "password-file", "acl-file": false
        case "tls-crl", "tls-user-name", "tls-whole-subject": item["tls-client-certificates"]?.lowercased() != "none"
        default: true
        }
    }

    /// Reserves and returns the first unused name in the series `mqtt`, `mqtt2` and so on.
    private static func takeName(_ stem: String, _ taken: inout Set<String>) -> String {
        var (name, number) = (stem, 1)
        while !taken.insert(name).inserted {
            number += 1
            name = "\(stem)\(number)"
        }
        return name
    }
}
