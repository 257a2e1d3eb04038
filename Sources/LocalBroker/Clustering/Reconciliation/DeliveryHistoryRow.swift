import NIOCore
import Support

/// A part of a `DeliveryHistory`, stored as the setting `ledger/<session>/<index>` with the value
/// `1 <client> <runs in Base64>`.
struct DeliveryHistoryRow: Equatable, Sendable {
    static let settingPrefix: String = ReplicatedSettings.history
    static let indexMax: Int = 65_535

    var session: UInt64
    var index: Int
    /// The hash of the client ID. It detects a stale row, because an earlier release ignores these rows and may give
    /// the session number to another client.
    var client: UInt64
    var runs: NumberRuns

    static func name(session: UInt64, index: Int) -> String { "\(Self.settingPrefix)\(session)/\(index)" }

    var name: String { Self.name(session: self.session, index: self.index) }

    var setting: Stored.Setting {
        var buffer: ByteBuffer = ByteBuffer()
        self.runs.encode(into: &buffer)
        let text: String = Base64.encode([UInt8](buffer.readableBytesView))
        return Stored.Setting(name: self.name, value: "1 \(self.client) \(text)")
    }
}

extension DeliveryHistoryRow {
    /// Fails if the name or the value is malformed.
    init?(_ setting: Stored.Setting) {
        let path: [Substring] = setting.name.split(separator: "/")
        let fields: [Substring] = setting.value.split(separator: " ")
        guard path.count == 3, let session = UInt64(path[1]), let index = Int(path[2]),
            index >= 0, index <= Self.indexMax, setting.name == Self.name(session: session, index: index),
            fields.count == 3, fields[0] == "1", let client = UInt64(fields[1]), let bytes = Base64.decode(fields[2])
        else { return nil }
        var buffer: ByteBuffer = ByteBuffer(bytes: bytes)
        guard let runs = NumberRuns.decode(&buffer), buffer.readableBytes == 0 else { return nil }
        self.init(session: session, index: index, client: client, runs: runs)
    }
}

/// Assigns the rows that are found at startup to their sessions.
struct StoredHistories: Sendable {
    private var rows: [UInt64: [DeliveryHistoryRow]] = [:]
    private var invalidNames: [String] = []

    /// The settings that are malformed or that no session has taken.
    var unusedNames: [String] {
        let orphans: [String] = self.rows.values.joined().map { $0.name }
        return (self.invalidNames + orphans).sorted()
    }

    /// Ignores settings of other kinds.
    mutating func add(_ setting: Stored.Setting) {
        guard setting.name.hasPrefix(DeliveryHistoryRow.settingPrefix) else { return }
        guard let row = DeliveryHistoryRow(setting) else { return self.invalidNames.append(setting.name) }
        self.rows[row.session, default: []].append(row)
    }

    mutating func take(session: UInt64, client: ClientID) -> DeliveryHistory? {
        guard let rows = self.rows.removeValue(forKey: session) else { return nil }
        let hash: UInt64 = client.withBytes { StableHash.hash($0) }
        for row in rows where row.client != hash { self.invalidNames.append(row.name) }
        let own: [DeliveryHistoryRow] = rows.filter { $0.client == hash }
        return own.isEmpty ? nil : DeliveryHistory(restoring: own)
    }
}
