import ArgumentParser
import DunlinControl

/// How commands on this host reach a running node.
struct ControlOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "Unix socket for admin commands: a path, a directory ending in /, or off.",
            valueName: "path"
        )
    )
    var controlSocket: ControlSocket?
}

/// The value of `--control-socket`.
enum ControlSocket: SettingValue, Equatable {
    case path(String)
    /// A path without a slash at its end.
    case folder(String)
    case off

    static let valid =
        "an absolute path of up to \(ControlDirectory.pathBytesMax) bytes, a directory ending in /, or off, "
        + "such as /run/dunlin/n1.sock"

    init?(argument: String) {
        if argument.lowercased() == "off" {
            self = .off
        } else if argument.hasPrefix("/"), argument.utf8.count <= ControlDirectory.pathBytesMax {
            let folder = argument.last == "/" ? String(argument.dropLast()) : nil
            guard folder != "" else { return nil }
            self = folder.map(ControlSocket.folder) ?? .path(argument)
        } else {
            return nil
        }
    }

    var defaultValueDescription: String {
        switch self {
        case .path(let path): path
        case .folder(let path): path + "/"
        case .off: "off"
        }
    }
}
