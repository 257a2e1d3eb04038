import DunlinFiles

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A summary of a data directory and the node that it belongs to. It can be read while a node uses the directory.
package struct DataSummary: Sendable {
    /// The prefix of the settings that hold users, roles and bans.
    private static let directoryPrefix: String = "directory/"

    /// Whether the directory has no sessions, retained messages, users, roles or bans.
    package private(set) var isEmpty: Bool = true
    private var settings: [String: String] = [:]

    /// The node that last used the directory.
    package var node: String? { self.settings["name"] }

    /// The random number that identifies the directory.
    package var id: UInt64? { self.number(in: Stored.Setting.directoryIDName) }

    /// For a backup, the ID of the directory that it was made of.
    package var originID: UInt64? { self.number(in: Stored.Setting.directoryOriginName) }

    /// A database that cannot be read counts as data of an unknown node.
    package init(of directory: String) {
        let path = "\(directory)/\(SQLiteStorage.fileName)"
        guard access(path, F_OK) == 0 else { return }
        do {
            try PathAccess(inside: directory).perform {
                try self.read(Database(path: path, .readOnly), changeLog: ChangeFile.contents(in: directory) ?? [])
            }
        } catch {
            self.isEmpty = false
        }
    }

    /// Whether the directory's node has been in a cluster with the node of another directory.
    package func hasMet(directory other: UInt64) -> Bool {
        self.settings[Stored.Setting.memberRecordsName]?.split { !$0.isNumber }.contains { $0 == String(other) } == true
    }

    private func number(in setting: String) -> UInt64? {
        self.settings[setting].flatMap { UInt64($0.prefix { $0 != "." && $0 != " " }, radix: 36) }
    }

    private mutating func read(_ database: Database, changeLog: [UInt8]) throws {
        let ids = [Stored.Setting.directoryIDName, Stored.Setting.directoryOriginName]
        for name in ids + ["name", Stored.Setting.memberRecordsName] {
            self.settings[name] = try database.text("SELECT value FROM setting WHERE name = '\(name)'")
        }
        for rows in ["session", "retained", "setting WHERE name LIKE '\(Self.directoryPrefix)%'"]
        where try database.integer("SELECT EXISTS (SELECT 1 FROM \(rows))") == 1 {
            self.isEmpty = false
        }
        let replay = ChangeLogReplay(changeLog, generation: try ChangeLogTable.generation(of: database))
        for case .put(let value) in replay.writes.joined() {
            if case .setting(let setting) = value, !setting.name.hasPrefix(Self.directoryPrefix) {
                self.settings[setting.name] = setting.value
            } else {
                self.isEmpty = false
            }
        }
        try database.close()
    }
}
