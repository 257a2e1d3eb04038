import DequeModule

/// The stored form of `ReceiptFingerprints`, and their assignment to sessions at startup.
///
/// Each group of packet identifiers is a setting named `receipt/SESSION/gGROUP`, which earlier releases delete. Its
/// value has 20 hexadecimal digits for each entry: four for the identifier and 16 for the fingerprint. It can include
/// released identifiers, which are ignored because they have no receipt.
///
/// Releases up to 0.6.0 stored a bridge's fingerprints singly and in decimal, as `receipt/SESSION/IDENTIFIER`.
struct StoredFingerprints: Sendable {
    private static let entryDigits: Int = 20

    private var sessions: [UInt64: [UInt16: UInt64]] = [:]
    /// The settings that are malformed, outdated or not taken by any session.
    private(set) var unusedNames: Set<String> = []

    static func name(session: UInt64, group: UInt16) -> String {
        "\(ReplicatedSettings.fingerprint)\(session)/g\(group)"
    }

    /// Writes a group, or deletes it if it is empty.
    static func change(session: UInt64, group: UInt16, of fingerprints: ReceiptFingerprints) -> JournalEntry {
        let name = Self.name(session: session, group: group)
        let entries = fingerprints.entries(inGroup: group)
        guard !entries.isEmpty else { return .delete(.setting(name)) }
        // Writing in place avoids a string for each entry. The buffer has room for exactly these digits.
        let value = String(unsafeUninitializedCapacity: entries.count * Self.entryDigits) { buffer in
            var end = 0
            func write(_ number: UInt64, digits: Int) {
                for place in (0..<digits).reversed() {
                    let digit = UInt8(truncatingIfNeeded: number &>> UInt64(4 &* place)) & 15
                    buffer[end] = digit &+ (digit < 10 ? UInt8(ascii: "0") : UInt8(ascii: "a") - 10)
                    end &+= 1
                }
            }
            for entry in entries {
                write(UInt64(entry.packetID), digits: 4)
                write(entry.fingerprint, digits: 16)
            }
            return end
        }
        return .put(.setting(Stored.Setting(name: name, value: value)))
    }

    /// Ignores settings of other kinds.
    mutating func add(_ setting: Stored.Setting) {
        guard setting.name.hasPrefix(ReplicatedSettings.fingerprint) else { return }
        self.unusedNames.insert(setting.name)
        let path = setting.name.split(separator: "/")
        guard path.count == 3, let session = UInt64(path[1]) else { return }
        if let packetID = UInt16(path[2]) {
            self.sessions[session, default: [:]][packetID] = UInt64(setting.value)
            return
        }
        var digits = setting.value[...]
        while digits.utf8.count >= Self.entryDigits, let packetID = UInt16(digits.prefix(4), radix: 16) {
            let fingerprint = UInt64(digits.prefix(Self.entryDigits).dropFirst(4), radix: 16)
            self.sessions[session, default: [:]][packetID] = fingerprint
            digits = digits.dropFirst(Self.entryDigits)
        }
    }

    /// Returns the fingerprints of a session's receipts, and the changes that convert any in the earlier format to the
    /// current one.
    mutating func take(
        session: UInt64,
        receipts: PacketIDSet
    ) -> (fingerprints: ReceiptFingerprints, changes: [JournalEntry])? {
        guard let values = self.sessions.removeValue(forKey: session)?.filter({ receipts.contains($0.key) }),
            !values.isEmpty
        else { return nil }
        let fingerprints = ReceiptFingerprints(values)
        let unstored = fingerprints.groups.filter {
            self.unusedNames.remove(Self.name(session: session, group: $0)) == nil
        }
        return (fingerprints, unstored.map { Self.change(session: session, group: $0, of: fingerprints) })
    }
}
