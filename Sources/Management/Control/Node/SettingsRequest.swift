/// Requests a running node's settings, in the form in which `node config` prints them.
package struct SettingsRequest: ControlRequest {
    package static let command = "settings"

    package struct Item: Codable, Equatable, Sendable {
        package var setting: String
        /// Nil if it is not set and has no default.
        package var value: String?
        /// The value's source, such as `command line`, `DUNLIN_DATA` or a file and line number; nil for a default.
        package var from: String?

        package init(setting: String, value: String?, from: String?) {
            self.setting = setting
            self.value = value
            self.from = from
        }
    }

    package init() {}

    package struct Response: Codable, Equatable, Sendable {
        package var node: String
        package var settings: [Item]

        package init(node: String, settings: [Item]) {
            self.node = node
            self.settings = settings
        }
    }
}
