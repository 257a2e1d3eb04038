import Dunlin
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Asks for a password.
enum PasswordPrompt {
    /// The longest password that MQTT can carry. [MQTT-1.5.6]
    private static let bytesMax = 65_535

    /// On a terminal, asks twice without showing the input. Otherwise reads the first line of standard input.
    static func read(user: String) throws -> String {
        guard isatty(STDIN_FILENO) == 1 else {
            return try Self.nonEmpty(try TextFile.readLine(descriptor: STDIN_FILENO, bytesMax: Self.bytesMax))
        }
        let first = try Self.prompt("Password for \(user): ")
        guard try Self.prompt("Confirm password: ") == first else { throw PasswdError.mismatch }
        return first
    }

    /// Asks once on the terminal, without showing the input.
    static func prompt(_ text: String) throws -> String {
        var settings = termios()
        guard tcgetattr(STDIN_FILENO, &settings) == 0 else { throw TextFile.Failure.last }
        var withoutEcho = settings
        withoutEcho.c_lflag &= ~tcflag_t(ECHO)
        let previous = TerminalGuard.begin(settings)
        guard tcsetattr(STDIN_FILENO, TCSAFLUSH, &withoutEcho) == 0 else { throw TextFile.Failure.last }
        defer {
            tcsetattr(STDIN_FILENO, TCSAFLUSH, &settings)
            TerminalGuard.end(previous)
            Output.write("\n", to: STDERR_FILENO)
        }
        Output.write(text, to: STDERR_FILENO)
        return try Self.nonEmpty(try TextFile.readLine(descriptor: STDIN_FILENO, bytesMax: Self.bytesMax))
    }

    private static func nonEmpty(_ password: String) throws -> String {
        guard !password.isEmpty else { throw PasswdError.noPassword }
        return password
    }
}

/// Restores the terminal's settings if a signal kills the process during a prompt.
private enum TerminalGuard {
    typealias Handler = @convention(c) (Int32) -> Void

    /// The terminal settings that the signal handlers restore. They are written only before the handlers are installed.
    nonisolated(unsafe) private static var settings = termios()
    private static let signals = [SIGINT, SIGTERM, SIGQUIT]

    static func begin(_ settings: termios) -> [Handler?] {
        Self.settings = settings
        return Self.signals.map { number in
            // Calls only functions that are allowed in a signal handler: tcsetattr, getpid, _exit, signal and raise.
            signal(number) { number in
                tcsetattr(STDIN_FILENO, TCSANOW, &TerminalGuard.settings)
                // The first process of a container ignores signals without a handler.
                if getpid() == 1 { _exit(128 + number) }
                signal(number, SIG_DFL)
                raise(number)
            }
        }
    }

    static func end(_ previous: [Handler?]) {
        for (number, handler) in zip(Self.signals, previous) { signal(number, handler) }
    }
}
