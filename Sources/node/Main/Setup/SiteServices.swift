import Dunlin
import DunlinAdminCommands
import DunlinControl
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Starts this host's node and keepalived, and sends requests to the node.
struct SiteServices {
    let layout: SiteLayout
    let settings: Settings

    /// Nil if the node is not running or does not respond.
    func send<Request: ControlRequest>(_ request: Request) -> Request.Response? {
        signal(SIGPIPE, SIG_IGN)
        let socket: String? = self.settings.sources["control-socket"].flatMap { _ in
            self.settings.value(of: "control-socket")
        }
        let finder = NodeFinder(wanted: self.settings.options.cluster.name, socket: socket)
        return try? finder.find().send(request, within: .seconds(20))
    }

    func printStartCommands(hasKeepalived: Bool) {
        guard !self.layout.hasSystemd else {
            let units: String = hasKeepalived ? "dunlin keepalived" : "dunlin"
            return report("\nTo start:\n  systemctl enable \(units) && systemctl restart \(units)")
        }
        let user: String = self.layout.service == nil ? "" : "runuser -u \(Account.serviceName) -- "
        report(
            "\nStart the node:\n  (set -a; . \(self.layout.environmentFile); exec \(user)\(ExternalCommand.ownPath))"
        )
        if hasKeepalived { report("Then start keepalived, as root:\n  keepalived -f \(self.layout.keepalivedFile)") }
    }

    /// Restarts the node, unless its settings fail the check. A running node is then left running.
    func startNode() throws(SetupError) {
        guard
            ExternalCommand.succeeds([ExternalCommand.ownPath, "config", "--check", "--service", "--log-level=error"])
        else {
            throw SetupError("the node cannot start; correct the problem above, and repeat this command")
        }
        try Self.restart("dunlin")
    }

    func startKeepalived() throws(SetupError) {
        // A failure is ignored here, because the restart that follows then fails too.
        _ = ExternalCommand.succeeds(["systemctl", "daemon-reload"])
        try Self.restart("keepalived")
    }

    /// - Parameter keepsRunning: a node that already uses the settings file is not restarted, and neither is keepalived.
    func start(hasKeepalived: Bool, onlyPrinting: Bool, keepsRunning: Bool = false) throws(SetupError) {
        guard self.layout.hasSystemd, !onlyPrinting else {
            return self.printStartCommands(hasKeepalived: hasKeepalived)
        }
        guard keepsRunning, self.isNodeUsingSettingsFile else {
            try self.startNode()
            if hasKeepalived { try self.startKeepalived() }
            return
        }
        report("No file has changed, so the node was not restarted. Add --force to restart it.")
        if hasKeepalived, !ExternalCommand.succeeds(["systemctl", "is-active", "--quiet", "keepalived"]) {
            try self.startKeepalived()
        }
    }

    /// False if no node responds, or if it still runs with the package's defaults, as after an interrupted `init`.
    private var isNodeUsingSettingsFile: Bool {
        guard let running = self.send(SettingsRequest())?.settings else { return false }
        let key = SettingCatalogue.fileKey
        return running.first { $0.setting == key }?.value == self.settings.value(of: key)
    }

    /// - Parameter subject: names the data, as the start of a sentence.
    func setDataAside(_ data: DataReplacement, _ subject: String, stopsNode: Bool) throws {
        // If stopping fails, `setAside` reports that the directory is still in use.
        if stopsNode, self.layout.hasSystemd { _ = ExternalCommand.succeeds(["systemctl", "stop", "dunlin"]) }
        do {
            if let folder = try data.setAside() {
                report("\(subject) was set aside in \(folder). Delete it unless you need it.")
            }
        } catch StorageError.inUse {
            throw SetupError("a node is using \(self.layout.dataDirectory); stop it, and repeat this command")
        }
    }

    private static func restart(_ unit: String) throws(SetupError) {
        guard ExternalCommand.succeeds(["systemctl", "enable", "--quiet", unit]),
            ExternalCommand.succeeds(["systemctl", "restart", unit])
        else { throw SetupError("\(unit) did not start; see \"journalctl -u \(unit)\", and then repeat this command") }
        report("Started \(unit).")
    }

    /// - Returns: false if the condition does not hold within the time.
    static func wait(_ time: TimeAmount, until condition: () throws -> Bool) rethrows -> Bool {
        let deadline: NIODeadline = .now() + time
        while try !condition() {
            guard .now() < deadline else { return false }
            usleep(250_000)
        }
        return true
    }
}
