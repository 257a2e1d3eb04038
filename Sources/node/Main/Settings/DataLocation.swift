import ArgumentParser

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The value of `--data`.
enum DataLocation: SettingValue, Equatable {
    case directory(String)
    case off

    static let valid: String = "a path or off, such as /var/lib/dunlin"
    /// The advice for a default directory that cannot be used.
    static let choices: String = "set --data DIR to use another directory, or --data off to keep everything in memory"

    init?(argument: String) {
        guard !argument.isEmpty else { return nil }
        self = argument.lowercased() == "off" ? .off : .directory(argument)
    }

    var path: String? { if case .directory(let path) = self { path } else { nil } }

    var defaultValueDescription: String { self.path ?? "off" }

    static var defaultCompletionKind: CompletionKind { .directory }

    /// The directory of a node without `--data`, as the XDG Base Directory Specification places it; nil if the user has
    /// no home directory.
    static func defaultPath(node name: String, environment: [String: String]) -> String? {
        func absolute(_ path: String?) -> String? { path?.first == "/" ? path : nil }
        // The entry is copied before any other call can overwrite it.
        let home: String? =
            absolute(environment["HOME"]) ?? absolute(getpwuid(geteuid()).map { String(cString: $0.pointee.pw_dir) })
        guard let state: String = absolute(environment["XDG_STATE_HOME"]) ?? home.map({ "\($0)/.local/state" }) else {
            return nil
        }
        // A node's name may contain anything printable, but must select a directory of its own.
        let escaped: String = name.replacing("%", with: "%25").replacing("/", with: "%2F")
        return "\(state)/dunlin/\(escaped.first == "." ? "%2E" + escaped.dropFirst() : escaped)"
    }
}
