import ArgumentParser
import DunlinAdminCommands
import DunlinClientCommands
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The options that `init` and `join` have in common.
struct SetupOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "Keep all files and the data in this directory, and print how to start the node. (default: /etc/dunlin)",
            valueName: "dir"
        )
    )
    var directory: FilePath?

    @Flag(help: "List the files without changing anything.")
    var dryRun: Bool = false

    @Flag(help: "Replace files that differ. Their previous versions are kept as NAME.old.")
    var force: Bool = false

    @Flag(help: "Write the files, but do not start or restart the services.")
    var noStart: Bool = false

    /// The node's settings on the command line. The root command accepts them after any subcommand.
    static func givenSettings() throws -> [SettingEntry] {
        CommandLineSettings.read(try ProcessArguments.read(), SettingCatalogue(try NodeOptions.parse([]))).entries
    }
}

/// Why `init`, `invite` or `join` cannot continue, and what to do about it.
struct SetupError: Error, CustomStringConvertible {
    let description: String

    init(_ description: String) {
        self.description = description
    }
}

/// Prints a line of a setup command's report.
func report(_ line: String) { Output.write(line + "\n", to: STDOUT_FILENO) }
