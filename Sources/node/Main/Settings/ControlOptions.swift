import ArgumentParser
import DunlinAdminCommands
import DunlinControl

/// How commands on this host reach a running node.
struct ControlOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "Unix socket for admin commands: a path, a directory ending in /, or off. (default: depends on the user)",
            valueName: "path"
        )
    )
    var controlSocket: ControlSocket?
}

extension ControlSocket: SettingValue {}
