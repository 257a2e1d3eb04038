/// Assigns stored `ReceiptFingerprints` to their sessions at startup. Each is a setting named
/// `receipt/<session>/<packet identifier>`, which earlier releases ignore.
struct StoredFingerprints: Sendable {
    static let settingPrefix: String = ReplicatedSettings.fingerprint

    private var sessions: [UInt64: [UInt16: UInt64]] = [:]
    /// The settings that are malformed or that no session has taken.
    private(set) var unusedNames: Set<String> = []

    static func name(session: UInt64, packetID: UInt16) -> String { "\(Self.settingPrefix)\(session)/\(packetID)" }

    static func setting(session: UInt64, packetID: UInt16, fingerprint: UInt64) -> Stored.Setting {
        Stored.Setting(name: Self.name(session: session, packetID: packetID), value: String(fingerprint))
    }

    /// Ignores settings of other kinds.
    mutating func add(_ setting: Stored.Setting) {
        guard setting.name.hasPrefix(Self.settingPrefix) else { return }
        self.unusedNames.insert(setting.name)
        let path: [Substring] = setting.name.split(separator: "/")
        guard path.count == 3, let session = UInt64(path[1]), let packetID = UInt16(path[2]), packetID > 0,
            let fingerprint = UInt64(setting.value)
        else { return }
        self.sessions[session, default: [:]][packetID] = fingerprint
    }

    /// - Parameter client: an earlier release may have reused the session number for an ordinary client.
    mutating func take(session: UInt64, client: ClientID) -> ReceiptFingerprints? {
        guard let values = self.sessions.removeValue(forKey: session), client.isBridge else {
            return nil
        }
        for packetID in values.keys { self.unusedNames.remove(Self.name(session: session, packetID: packetID)) }
        return ReceiptFingerprints(values)
    }
}
