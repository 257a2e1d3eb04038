/// Makes a node reload its settings and files, as SIGHUP does.
package struct ReloadRequest: ControlRequest {
    package static let command: String = "reload"

    package struct Response: Codable, Equatable, Sendable {
        /// The settings that have changed and are in force.
        package var applied: [String] = []
        /// The settings that differ from those in force, and require a restart.
        package var restart: [String] = []
        package var errors: [String] = []
        /// The bridges that are no longer configured; nil if there are none.
        package var removed: [String]?

        package init() {}
    }

    package init() {}
}
