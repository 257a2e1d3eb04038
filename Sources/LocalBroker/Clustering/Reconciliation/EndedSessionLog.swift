import DunlinClusterTypes
import DunlinStorage
import Support

/// The processes that were running when this node last had a link with a member that is now absent.
package struct LastContact: Hashable, Sendable {
    let memberEpoch: UInt64
    let ownEpoch: UInt64

    package init(memberEpoch: UInt64, ownEpoch: UInt64) {
        self.memberEpoch = memberEpoch
        self.ownEpoch = ownEpoch
    }
}

/// The stored list of the sessions that have ended here while a member was absent.
///
/// The member can return with two kinds of session copies. A copy in its replica of this node is identified by this
/// node's boot epoch, the session number and the client. A copy in its own database is identified by the member's boot
/// epoch and the client.
struct EndedSessionLog: Sendable {
    private struct Row: Hashable, Sendable {
        let stream: UInt64
        let number: UInt64

        var name: String { "\(EndedSessionLog.prefix)\(self.stream)/\(self.number)" }
    }

    private static let prefix: String = "ended/"

    var contacts: [LastContact] = []
    /// Sessions with higher numbers were stored after the last member had become absent, so they are in no absent
    /// member's replica.
    var lastReplicatedNumber: UInt64 = .max
    private var rows: Set<Row> = []

    /// Whether the log accepts no more rows. The oldest ones are kept, because later sessions are less likely to have
    /// existed when the member left.
    var isFull: Bool { self.rows.count >= NumberRuns.runsMax }

    var all: NumberRuns {
        self.rows.sorted { $0.number < $1.number }.reduce(into: NumberRuns()) { $0.insert($1.number, in: $1.stream) }
    }

    /// Whether a peer's list of ended sessions covers the client's session in the database of the process `epoch`.
    static func list(_ list: NumberRuns, contains client: ClientID, storedBy epoch: UInt64) -> Bool {
        let row: Row = Self.row(client, storedBy: epoch)
        return list.contains(row.number, in: row.stream)
    }

    /// Whether a peer's list has the original of a provisional session.
    static func list(_ list: NumberRuns, contains client: ClientID, at home: SessionHome) -> Bool {
        let row: Row = Self.row(client, storedBy: home.node, as: home.number)
        return list.contains(row.number, in: row.stream)
    }

    /// The row identifies the client as well as the session number, because a later process can give that number to
    /// another client's session.
    private static func row(_ client: ClientID, storedBy epoch: UInt64, as number: UInt64) -> Row {
        let row: Row = Self.row(client, storedBy: epoch)
        return Row(stream: row.stream, number: row.number &+ number)
    }

    /// The row's stream is the boot epoch with the highest bit set, which distinguishes it from any real boot epoch.
    private static func row(_ client: ClientID, storedBy epoch: UInt64) -> Row {
        Row(stream: epoch | 1 << 63, number: client.withBytes { StableHash.hash($0) })
    }

    /// Loads a stored row. Settings of other kinds are ignored.
    mutating func load(_ setting: Stored.Setting) {
        guard setting.name.hasPrefix(Self.prefix) else { return }
        let fields: [UInt64] = setting.name.split(separator: "/").compactMap { UInt64($0) }
        if fields.count == 2 { self.rows.insert(Row(stream: fields[0], number: fields[1])) }
    }

    /// - Parameter number: nil for a provisional session.
    /// - Parameter isPersistent: false if only a will was stored. Such clients may use a new ID for each connection.
    mutating func add(_ client: ClientID, storedAs number: UInt64?, isPersistent: Bool = true) -> [JournalEntry] {
        guard !self.isFull, isPersistent || number ?? 0 <= self.lastReplicatedNumber else { return [] }
        var rows: [Row] = self.contacts.map { Self.row(client, storedBy: $0.memberEpoch) }
        if let number { rows += self.contacts.map { Self.row(client, storedBy: $0.ownEpoch, as: number) } }
        return rows.filter { self.rows.insert($0).inserted }.map {
            .put(.setting(Stored.Setting(name: $0.name, value: "")))
        }
    }

    /// Removes the rows for a member's process that has kept running. That process's sessions still exist, although
    /// their copies on this node have ended.
    mutating func remove(storedBy epoch: UInt64) -> [JournalEntry] {
        let obsolete: Set<Row> = self.rows.filter { $0.stream == epoch | 1 << 63 }
        self.rows.subtract(obsolete)
        return obsolete.map { .delete(.setting($0.name)) }
    }

    mutating func removeAll() -> [JournalEntry] {
        exchange(&self.rows, with: []).map { .delete(.setting($0.name)) }
    }
}
