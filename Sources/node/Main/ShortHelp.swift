import ArgumentParser
import Support

/// The output of `--help`: the groups of commands, then the common options. `--help-hidden` prints the parser's full
/// help.
///
/// The other options are not declared hidden, because the parser would omit them from shell completion too.
enum ShortHelp {
    private static let commonOptions: [String] = [
        "config", "bind", "mqtt-port", "data", "join", "name", "cluster-key-file", "users/--no-users", "tls-cert",
        "tls-key", "log-level", "log-format", "version",
    ]

    /// Whether the parser threw this error to show the top-level help. Its error types are not public, so the text is
    /// compared instead.
    static func isRequested(by error: any Error, arguments: [String]) -> Bool {
        guard Node.exitCode(for: error) == ExitCode.success, !arguments.contains("--help-hidden") else { return false }
        return Node.message(for: error) == Node.helpMessage(includeHidden: false)
    }

    static var text: String {
        let program: String = ProgramName.current
        return """
            OVERVIEW: \(Node.configuration.abstract)

            USAGE: \(program) [<options>]                Run a broker node.
                   \(program) <subcommand> [<options>]   Run one of the commands below.

            \(Node.configuration.groupedSubcommands.map(Self.section).joined(separator: "\n\n"))

            COMMON OPTIONS:
            \(Self.optionLines.joined(separator: "\n"))
              -h, --help              Show the commands and common options.
              --help-hidden           Show all options.

            Settings can also be environment variables (DUNLIN_MQTT_PORT) or keys in the
            --config file (mqtt-port). See '\(program) help <subcommand>' for help on a command.

            """
    }

    private static func section(_ group: CommandGroup) -> String {
        var lines: [String] = ["\(group.name.uppercased()) SUBCOMMANDS:"]
        for command in group.subcommands {
            let name: String = command.configuration.commandName ?? ""
            let padding: String = String(repeating: " ", count: max(2, 14 - name.count))
            lines.append("  \(name)\(padding)\(command.configuration.abstract)")
        }
        return lines.joined(separator: "\n")
    }

    /// The entries of the common options, taken from the full help so that each option is described only once.
    private static var optionLines: [String] {
        let fullHelp: [Substring] = Node.helpMessage(includeHidden: false, columns: 80).split(separator: "\n")
        var lines: [String] = []
        for option in Self.commonOptions {
            guard let start: Int = fullHelp.firstIndex(where: { $0.hasPrefix("  --\(option) ") }) else { continue }
            lines.append(String(fullHelp[start]))
            // Continuation lines are indented further than option names.
            for line in fullHelp.dropFirst(start + 1) {
                guard line.hasPrefix("    ") else { break }
                lines.append(String(line))
            }
        }
        return lines
    }
}
