import ArgumentParser
import DunlinControl

/// The value of `--control-socket`.
package enum ControlSocket: ExpressibleByArgument, Equatable {
    case path(String)
    /// A folder's path, without a trailing slash.
    case folder(String)
    case off

    package static let valid =
        "an absolute path of up to \(ControlDirectory.pathBytesMax) bytes, a directory ending in /, or off, "
        + "such as /run/dunlin/n1.sock"

    package init?(argument: String) {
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

    package var defaultValueDescription: String {
        switch self {
        case .path(let path): path
        case .folder(let path): path + "/"
        case .off: "off"
        }
    }
}
