import ArgumentParser
import NIOCore
import Support

/// Explains common mistakes on the command line. The argument parser suggests no commands, and suggests flags only by
/// their spelling, so it would answer `--port` with `--join`.
enum CommandLineHints {
    private typealias Command = any ParsableCommand.Type

    /// Flags that other brokers have, and what Dunlin has instead.
    private static let foreignFlags: [(names: Set<String>, replacement: String)] = [
        (["-p", "--port"], "--mqtt-port PORT"),
        (["-c", "--conf", "--config-file"], "--config FILE"),
        (["--data-dir", "--datadir", "--data-directory"], "--data DIR"),
        (["--host", "--address", "--listen"], "--bind ADDR"),
        (["--seed", "--seeds", "--peer", "--peers"], "--join HOST"),
        (["-v", "--verbose", "--debug"], "--log-level debug"),
    ]

    /// The error for a word that stands in the place of a command but does not name one; nil if there is no such word.
    static func unknownCommand(in arguments: [String]) -> String? {
        let (path, rest) = Self.commands(in: arguments.first == "help" ? arguments.dropFirst() : arguments[...])
        let names = (path.last ?? Node.self).configuration.subcommands.map(Self.name)
        guard !names.isEmpty, let word = rest.first, !word.hasPrefix("-"), word != "help" else { return nil }
        let typed = ([ProgramName.current] + path.map(Self.name)).joined(separator: " ")
        let advice =
            (path.isEmpty ? Self.adviceWithoutCommand(for: word) : nil)
            ?? Self.nearest(to: word, in: names).map { "did you mean '\(typed) \($0)'?" }
            ?? "'\(typed) --help' lists the commands"
        return "unknown command '\(word.logged)'; \(advice)"
    }

    /// A replacement for the argument parser's message if that rejects another broker's flag, and the command has an
    /// equivalent.
    static func foreignFlag(in message: String, arguments: [String]) -> String? {
        guard message.hasPrefix("Unknown option '"), let flag = message.split(separator: "'").dropFirst().first,
            let replacement = Self.foreignFlags.first(where: { $0.names.contains(String(flag)) })?.replacement
        else { return nil }
        let command = Self.commands(in: arguments[...]).path.last ?? Node.self
        let help = Node.helpMessage(for: command, includeHidden: true)
        guard help.contains("\n  \(replacement.prefix { $0 != " " }) ") else { return nil }
        let conversion = replacement.hasPrefix("--config ") ? " for YAML, or \(Self.conversion(of: "FILE"))" : ""
        return "unknown option '\(flag)'; use \(replacement)\(conversion)"
    }

    /// The advice for a file in mosquitto's format.
    static func conversion(of path: String) -> String {
        "convert a mosquitto.conf with '\(ProgramName.current) config --from \(path) --write dunlin.yaml'"
    }

    /// The advice for an address that was given without `--join`.
    static func joining(_ address: String) -> String {
        "to start a node that joins the one at this address, run '\(ProgramName.current) --join \(address.logged)'"
    }

    /// The advice for a first word that shows an intention for which there is no command.
    private static func adviceWithoutCommand(for word: String) -> String? {
        let program = ProgramName.current
        if ["run", "start", "serve", "server"].contains(word) { return "'\(program)' without a command runs a node" }
        if word == "stop" { return "'\(program) drain' or SIGTERM stops a node" }
        if word == "version" { return "did you mean '\(program) --version'?" }
        if word.hasSuffix(".conf") { return Self.conversion(of: word.logged) }
        if word.hasSuffix(".yaml") || word.hasSuffix(".yml") {
            return "did you mean '\(program) --config \(word.logged)'?"
        }
        guard let address = HostPort(argument: word) else { return nil }
        let isAddress = address.port != nil || (try? SocketAddress(ipAddress: address.host, port: 0)) != nil
        return isAddress ? Self.joining(word) : nil
    }

    /// Only names with the same first letter are considered, because any two short words are a few edits apart.
    private static func nearest(to word: String, in names: [String]) -> String? {
        let word = word.prefix(64).lowercased()
        let candidates = names.filter { $0.first == word.first }
        return candidates.first { $0.hasPrefix(word) } ?? SettingCatalogue.nearest(to: word, in: candidates)
            ?? candidates.first { word.hasPrefix($0) }
    }

    /// The commands that the leading words name, outermost first, and the remaining words.
    private static func commands(in words: ArraySlice<String>) -> (path: [Command], rest: ArraySlice<String>) {
        var (path, rest): ([Command], ArraySlice<String>) = ([], words)
        while let next = (path.last ?? Node.self).configuration.subcommands.first(where: { Self.name($0) == rest.first }
        ) {
            path.append(next)
            rest.removeFirst()
        }
        return (path, rest)
    }

    private static func name(_ command: Command) -> String { command.configuration.commandName ?? "" }
}
