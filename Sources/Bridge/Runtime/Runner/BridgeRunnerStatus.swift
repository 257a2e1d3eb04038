package import NIOCore

/// The state of a running bridge's remote connection.
package struct BridgeRunnerStatus: Hashable, Sendable {
    package var isConnected: Bool = false
    package var isCompressed: Bool = false
    /// The address that is connected, or to which `error` refers.
    package var address: String?
    /// The current problem, with the setting to check.
    package var error: String?
    /// Since when no attempt has reached the remote broker; nil if the latest attempts did.
    package var networkFailingSince: NIODeadline?
}
