/// The stored state of a session's QoS 2 deliveries, in addition to its queue.
///
/// It is a setting named `pubrel/<session>/range`. Release 0.3.0 replicates that prefix, and ignores this name.
struct StoredIdentifiers: Equatable, Sendable {
    static let suffix: String = "range"

    var range: IdentifierRange
    /// How many QoS 2 messages at the head of the queue may have been sent without a stored PUBREC.
    /// While the client is connected, this is its window. These messages are loaded as in flight.
    var possiblySent: Int

    static func name(session: UInt64) -> String { "\(StoredReleases.settingPrefix)\(session)/\(Self.suffix)" }

    func setting(ofSession number: UInt64) -> Stored.Setting {
        Stored.Setting(name: Self.name(session: number), value: "\(self.range.base) \(self.possiblySent)")
    }
}

extension StoredIdentifiers {
    /// Fails if the value is malformed.
    init?(settingValue: String) {
        let fields: [UInt16] = settingValue.split(separator: " ").compactMap { UInt16($0) }
        guard fields.count == 2 else { return nil }
        self.init(range: IdentifierRange(containing: fields[0]), possiblySent: Int(fields[1]))
    }
}
