/// The position up to which this node has accepted a peer's QoS 1 and 2 messages.
package struct PeerPosition: Sendable, Hashable {
    /// The prefix of the names of the settings that hold positions.
    package static let settingPrefix = ReplicatedSettings.linkPosition

    package var name: String
    /// The peer's boot epoch, the stream of sequence numbers, and the last number.
    package var epoch: UInt64
    package var stream: UInt64
    package var sequence: UInt64

    package init(name: String, epoch: UInt64, stream: UInt64, sequence: UInt64) {
        self.name = name
        self.epoch = epoch
        self.stream = stream
        self.sequence = sequence
    }

    /// Fails if the setting is not a valid position.
    init?(_ setting: Stored.Setting) {
        guard setting.name.hasPrefix(Self.settingPrefix) else { return nil }
        let numbers = setting.value.split(separator: " ").compactMap { UInt64($0) }
        guard numbers.count == 3 else { return nil }
        self.init(
            name: String(setting.name.dropFirst(Self.settingPrefix.count)),
            epoch: numbers[0],
            stream: numbers[1],
            sequence: numbers[2]
        )
    }

    var setting: Stored.Setting {
        Stored.Setting(name: Self.settingPrefix + self.name, value: "\(self.epoch) \(self.stream) \(self.sequence)")
    }
}
