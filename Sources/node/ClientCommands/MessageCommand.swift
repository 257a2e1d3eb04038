package import ArgumentParser
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The MQTT client commands. They use mosquitto's flags, such as `-h` for the host, and its exit status for usage
/// errors. They start without reading a node's settings.
package struct MessageCommand {
    /// The client commands, for the program's help and shell completion.
    package static var all: [any ParsableCommand.Type] { [PubCommand.self, SubCommand.self, RRCommand.self] }

    private let type: any AsyncParsableCommand.Type

    /// - Parameter name: the first argument.
    /// - Returns: nil if it does not name a client command.
    package init?(_ name: String?) {
        switch name {
        case "pub": self.type = PubCommand.self
        case "sub": self.type = SubCommand.self
        case "rr": self.type = RRCommand.self
        default: return nil
        }
    }

    package func main() async {
        let file: OptionFile? = OptionFile(command: self.type.configuration.commandName ?? "")
        do {
            let options: [MessageOption] = MessageOption.group(Array(try ProcessArguments.readBytes().dropFirst()))
            let defaults: [MessageOption] = try file?.defaults(for: options) ?? []
            var command = try self.parse(options: defaults + options)
            try await command.run()
        } catch {
            guard self.type.exitCode(for: error) == .validationFailure else { self.type.exit(withError: error) }
            Output.write("\(self.type.fullMessage(for: error))\n", to: STDERR_FILENO)
            if let file { Output.write("Default options are read from \(file.path.escaped).\n", to: STDERR_FILENO) }
            self.type.exit(withError: ExitCode.failure)
        }
    }

    /// - Throws: an error of the parser.
    func parse(_ arguments: [String]) throws -> any AsyncParsableCommand {
        try self.parse(options: MessageOption.group(arguments.map { Array($0.utf8) }))
    }

    private func parse(options: [MessageOption]) throws -> any AsyncParsableCommand {
        let arguments: [String] = try options.flatMap { try $0.parserArguments() }
        let command = try self.type.parseAsRoot(arguments)
        // The parser returns `--help` as a command, whose `run` throws the help text.
        if let command = command as? any AsyncParsableCommand { return command }
        var other = command
        try other.run()
        throw ExitCode.success
    }
}
