import ArgumentParser
import DunlinAdminCommands
import DunlinClientCommands
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `dunlin demo`: runs a temporary cluster on this machine, for a first look or for an application's tests.
struct DemoCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "demo",
        abstract: "Run a temporary local cluster, to try or test a failover.",
        discussion: """
            Starts nodes on free ports of 127.0.0.1, and prints their addresses once it is safe to kill one. On a \
            terminal, keys send sample traffic and kill or restart nodes. On exit, the nodes and their data are removed.

            With "-- COMMAND", runs the command and exits with its status. The command gets the variables MQTT_HOST \
            and MQTT_PORT (the first node), MQTT_SERVERS and DEMO_PIDS (all nodes, separated by commas), and DEMO_JSON \
            (the output of --json).
            """
    )

    // The limit lets each node have a digit key on the terminal.
    @Option(help: ArgumentHelp("Number of nodes, 1 to 9.", valueName: "count"), transform: Number.count(1...9))
    var nodes: Int = 3

    @Flag(help: "Print the addresses and process IDs as one line of JSON.")
    var json: Bool = false

    @Argument(parsing: .postTerminator, help: "Command to run against the cluster.")
    var command: [String] = []

    func validate() throws {
        // The parser accepts a node's flags with every subcommand, and they would silently have no effect here.
        let flags = try ProcessArguments.read().prefix { $0 != "--" }.filter { $0.hasPrefix("--") }
        let known = ["--nodes", "--json", "--help", "--version"]
        if let flag = flags.first(where: { !known.contains(where: $0.hasPrefix) }) {
            let name = flag.prefix { $0 != "=" }
            throw ValidationError("demo does not take '\(name)'; its nodes use free ports and default settings")
        }
    }

    func run() throws {
        DemoSignals.install()
        let status: CInt
        do throws(DemoError) {
            status = try self.runCluster()
        } catch {
            Output.write("Error: \(error.description)\n", to: STDERR_FILENO)
            status = error.status
        }
        if status != 0 { throw ExitCode(status) }
    }

    /// - Returns: the exit status.
    private func runCluster() throws(DemoError) -> CInt {
        let cluster = try DemoCluster(count: self.nodes)
        defer { cluster.remove() }
        try cluster.start()
        let report = try cluster.report()
        if self.json {
            Output.write(try report.json() + "\n", to: STDOUT_FILENO)
        } else {
            // Standard output belongs to the command, if there is one.
            Output.write(report.text, to: self.command.isEmpty ? STDOUT_FILENO : STDERR_FILENO)
        }
        if !self.command.isEmpty { return try DemoJob(words: self.command, cluster: cluster).run(report) }
        if !self.json, DemoTerminal.isAvailable {
            DemoTerminal(cluster: cluster).run()
        } else {
            while DemoSignals.pause() == nil { cluster.reportExits() }
        }
        return 0
    }
}

/// Why the demo cannot continue.
struct DemoError: Error, CustomStringConvertible {
    var description: String
    /// The demo's exit status.
    var status: CInt

    init(_ description: String, status: CInt = 1) {
        self.description = description
        self.status = status
    }

    init(_ action: String, number: CInt, status: CInt = 1) {
        self.init("\(action): \(String(cString: strerror(number)))", status: status)
    }
}
