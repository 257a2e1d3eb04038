import Support

/// An invalid setting of a bridge.
public struct BridgeConfigurationError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The name of the bridge.
    public var bridge: String
    /// The setting's key in a configuration file, such as `client-id`, or `name` for the bridge's name.
    public var key: String
    /// The position of the invalid item, counted from 0, if the setting is a list.
    public var index: Int?
    /// What is wrong and how to fix it.
    public var problem: String

    package init(bridge: String, key: String, index: Int? = nil, problem: String) {
        self.bridge = bridge
        self.key = key
        self.index = index
        self.problem = problem
    }

    public var description: String { "bridge \(self.bridge.logged), \(self.key): \(self.problem)" }
}
