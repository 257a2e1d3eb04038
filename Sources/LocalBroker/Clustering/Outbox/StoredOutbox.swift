/// The outbox as an earlier process left it. `docs/internals/outbox.md` describes the format.
package struct StoredOutbox: Sendable {
    package struct Segment: Sendable {
        package var number: UInt64
        package var label: String
        package var count: Int
        package var bytes: Int
    }

    /// The prefix of each segment's client ID. No client can use it, and no bridge's name begins with a slash.
    static let clientPrefix: String = "$bridge//outbox/"
    static let settingPrefix: String = "outbox/"

    /// Oldest first.
    package private(set) var segments: [Segment] = []
    /// The outbox's settings, keyed by name without `settingPrefix`.
    package private(set) var settings: [String: String] = [:]
    /// The filters of this node's former persistent sessions, which other nodes have adopted, with their highest QoS.
    package private(set) var adoptedFilters: [[UInt8]: UInt8] = [:]

    mutating func add(adopted subscription: Stored.Subscription) {
        self.adoptedFilters[subscription.filter] = max(
            subscription.options & 3,
            self.adoptedFilters[subscription.filter] ?? 0
        )
    }

    mutating func add(_ setting: Stored.Setting) {
        guard setting.name.hasPrefix(Self.settingPrefix) else { return }
        self.settings[String(setting.name.dropFirst(Self.settingPrefix.count))] = setting.value
    }

    mutating func add(_ state: SessionState) {
        let label: String = state.userName?.text ?? ""
        self.segments.append(
            Segment(
                number: state.storedNumber,
                label: label,
                count: state.queue.tail.count,
                bytes: state.queue.tail.bytes
            )
        )
    }
}
