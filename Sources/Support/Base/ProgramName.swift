import Synchronization

/// The command that help and hints tell users to type. The program can be started as `dunlin` or as `node`.
package enum ProgramName {
    private static let name: Mutex<String> = Mutex("dunlin")

    /// The command's name. It stays `dunlin` in an application that embeds the broker, which has no such commands.
    package static var current: String { self.name.withLock { $0 } }

    /// Uses the last component of the path that the program was started by, if a shell would take it unquoted.
    package static func set(fromPath path: String) {
        guard let name: Substring = path.split(separator: "/").last,
            name.allSatisfy({ $0.isASCII && ($0.isLetter || $0.isNumber || "._+-".contains($0)) })
        else { return }
        self.name.withLock { $0 = String(name) }
    }
}
