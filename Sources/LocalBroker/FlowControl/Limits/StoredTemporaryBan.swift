import Support

/// The setting row for one entry of `TemporaryBans`.
struct StoredTemporaryBan: Equatable, Sendable {
    private static let prefix: String = "keep-out/"

    var client: ClientID
    /// When the ban ends, on the storage's monotonic clock.
    var endMilliseconds: UInt64

    /// Base64 keeps identifiers apart that are equal as Swift strings but differ in their bytes.
    static func name(of client: ClientID) -> String { Self.prefix + Base64.encode(Array(client.text.utf8)) }

    var setting: Stored.Setting { Stored.Setting(name: Self.name(of: self.client), value: "\(self.endMilliseconds)") }
}

extension StoredTemporaryBan {
    init?(_ setting: Stored.Setting) {
        guard setting.name.hasPrefix(Self.prefix), let end = UInt64(setting.value),
            let bytes: [UInt8] = Base64.decode(setting.name.dropFirst(Self.prefix.count))
        else { return nil }
        self.init(client: ClientID(text: String(decoding: bytes, as: UTF8.self)), endMilliseconds: end)
    }
}
