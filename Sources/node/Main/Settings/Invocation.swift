import DunlinAdminCommands
import DunlinClientCommands
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The arguments and environment that a node is started with.
struct Invocation {
    var arguments: [String]
    var environment: [String: String]

    static func ofThisProcess() throws -> Invocation {
        Invocation(arguments: try ProcessArguments.read(), environment: ProcessInfo.processInfo.environment)
    }

    func settings() throws -> Settings {
        try Settings(arguments: self.arguments, environment: self.environment, readFile: ConfigurationFile.text)
    }

    /// Adds the installed service's settings, which this invocation's own settings override, and reports that on
    /// standard error.
    ///
    /// - Parameter service: whether to add them; nil to add them only if this invocation has no settings of its own.
    func including(service: Bool?, _ options: NodeOptions) throws -> Invocation {
        let hasSettings: Bool = self.hasSettings(SettingCatalogue(options))
        let name: String = InstalledService.name
        guard service ?? !hasSettings else {
            // The lookup only decides whether to print a hint, so its errors are ignored.
            if service == nil, (try? InstalledService.find()) != nil {
                Output.write("The settings of \(name) are not included; add --service for that.\n", to: STDERR_FILENO)
            }
            return self
        }
        do throws(InstalledService.UnreadableFile) {
            if let installed: InstalledService = try InstalledService.find() {
                var environment: [String: String] = try installed.environment()
                environment.merge(self.environment) { $1 }
                Output.write("Using the settings of \(name).\n", to: STDERR_FILENO)
                return Invocation(arguments: installed.arguments + self.arguments, environment: environment)
            }
        } catch {
            try NodeCommandOptions.fail(
                "cannot read \(error.path) of \(name): \(error.reason); run this as root, or add --no-service"
            )
        }
        guard service == true else { return self }
        try NodeCommandOptions.fail("this program is not installed as \(name); omit --service")
    }

    private func hasSettings(_ catalogue: SettingCatalogue) -> Bool {
        // `DUNLIN_CONTROL_SOCKET` does not count, because administrators set it to reach the node.
        let variables: [SettingEntry] = EnvironmentSettings.read(self.environment, catalogue).entries.filter {
            $0.key != "control-socket"
        }
        return !variables.isEmpty || !CommandLineSettings.read(self.arguments, catalogue).entries.isEmpty
    }
}
