import ArgumentParser

/// Which flags of an option group are reloadable, and which should be the same on all nodes. Reloading and `node check`
/// both follow from this declaration.
///
/// The argument parser does not allow a second property wrapper around a flag. A group therefore names its flags by
/// their synthesized coding keys, which the compiler checks.
struct SettingTraits: Sendable {
    /// The keys of the settings that a reload applies to the running node. Other settings require a restart.
    private(set) var reloadable: [String] = []
    /// The keys of the settings that `node check` compares. If these differ, a client or its messages are treated
    /// differently after a failover. Bridges, users and access files have their own checks.
    private(set) var sameOnAllNodes: [String] = []

    init() {}

    init<Key: CodingKey>(_: Key.Type, reloadable: [Key] = [], sameOnAllNodes: [Key] = []) {
        self.reloadable = reloadable.map { SettingCatalogue.key($0.stringValue) }
        self.sameOnAllNodes = sameOnAllNodes.map { SettingCatalogue.key($0.stringValue) }
    }

    mutating func add(_ other: SettingTraits) {
        self.reloadable += other.reloadable
        self.sameOnAllNodes += other.sameOnAllNodes
    }
}

/// An option group in which some flags are reloadable, or should be the same on all nodes.
protocol OptionsWithTraits: ParsableArguments {
    static var traits: SettingTraits { get }
}
