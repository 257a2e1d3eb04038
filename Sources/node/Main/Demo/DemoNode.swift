import DunlinControl
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// One node of the demo: an ordinary node in a child process, which keeps its ports and data across restarts.
final class DemoNode {
    static let host: String = "127.0.0.1"
    private static let listeners: [String] = ["mqtt", "ws", "gossip", "link", "console"]

    let name: String
    private let directory: String
    private(set) var process: ChildProcess?
    /// Whether the current process has printed its `ready` line.
    private(set) var isReady: Bool = false
    /// The port of each listener. It is empty until the node has been ready once.
    private(set) var ports: [String: Int] = [:]

    init(name: String, directory: String) {
        self.name = name
        self.directory = directory
    }

    var control: ControlClient { ControlClient(path: "\(self.directory)/\(self.name).sock") }
    var logPath: String { "\(self.directory)/\(self.name).log" }

    /// The last lines that the current or latest process has logged.
    var logTail: String { self.logLines.suffix(10).joined(separator: "\n") }

    private var logLines: [Substring] {
        String(decoding: FileManager.default.contents(atPath: self.logPath) ?? Data(), as: UTF8.self)
            .split(separator: "\n", omittingEmptySubsequences: false)
            // The last element is empty, or a line that is still being written.
            .dropLast()
    }

    func address(_ listener: String) -> String { "\(Self.host):\(self.ports[listener] ?? 0)" }

    /// - Parameter held: a descriptor that the process keeps open until it exits.
    func start(joining seeds: [String], group: pid_t, holding held: CInt) throws(DemoError) {
        var words = [ExternalCommand.ownPath, "--name", self.name, "--bind", Self.host]
        words += ["--data", "\(self.directory)/\(self.name)", "--control-socket", self.control.path]
        for listener in Self.listeners { words += ["--\(listener)-port", "\(self.ports[listener] ?? 0)"] }
        words += ["--console-anonymous", "loopback"]
        for seed in seeds { words += ["--join", seed] }
        // Inherited settings could connect the demo to a real cluster, or make it report to a service manager.
        let environment = ProcessInfo.processInfo.environment.filter { name, _ in
            !["DUNLIN_", "NOTIFY_SOCKET", "WATCHDOG_"].contains(where: name.hasPrefix)
        }
        let log = open(self.logPath, O_WRONLY | O_CREAT | O_TRUNC | O_APPEND | O_CLOEXEC, 0o600)
        guard log >= 0 else { throw DemoError("cannot create \(self.logPath)", number: errno) }
        defer { close(log) }
        self.process = try ChildProcess(
            words,
            environment: environment,
            group: group,
            descriptors: [(log, STDOUT_FILENO), (log, STDERR_FILENO), (held, STDERR_FILENO + 1)]
        )
    }

    /// Updates `process`, `isReady` and `ports`.
    ///
    /// - Returns: the exit status, if the process has exited since the last call.
    func poll() -> CInt? {
        guard let process = self.process else { return nil }
        if case .exited(let status) = process.poll() {
            (self.process, self.isReady) = (nil, false)
            return status
        }
        guard !self.isReady, let line = self.logLines.first(where: { $0.hasPrefix("ready ") }) else { return nil }
        for field in line.split(separator: " ") {
            let port = field.split(separator: ":").last.flatMap { Int($0) }
            self.ports[String(field.prefix { $0 != "=" })] = port
        }
        self.isReady = true
        return nil
    }

    func kill() {
        self.process?.terminate()
        (self.process, self.isReady) = (nil, false)
    }
}
