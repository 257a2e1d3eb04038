import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The interactive demo: reads single keys, prints events, and keeps a status line below them.
final class DemoTerminal {
    private static let refreshMilliseconds: CInt = 100
    private static let eraseLine: String = "\r\u{1B}[K"
    private static let controlC: Character = "\u{03}"
    private static let controlD: Character = "\u{04}"

    /// Whether the demo runs in the foreground of a terminal.
    static var isAvailable: Bool { isatty(STDOUT_FILENO) == 1 && tcgetpgrp(STDIN_FILENO) == getpgrp() }

    private let cluster: DemoCluster
    private var traffic: SampleTraffic?
    private var shownStatus: String = ""

    init(cluster: DemoCluster) {
        self.cluster = cluster
    }

    /// Returns when the user quits or a stop signal arrives.
    func run() {
        var original = termios()
        tcgetattr(STDIN_FILENO, &original)
        var settings = original
        // Without ISIG, Ctrl-Z cannot hand the terminal to the shell in this mode. Ctrl-C arrives as a key.
        settings.c_lflag &= ~tcflag_t(ICANON | ECHO | ISIG)
        tcsetattr(STDIN_FILENO, TCSANOW, &settings)
        defer { tcsetattr(STDIN_FILENO, TCSANOW, &original) }
        self.showKeys()
        while DemoSignals.take() == nil {
            self.pollNodes()
            self.showStatus()
            guard let key = self.readKey() else { continue }
            if ["q", Self.controlC, Self.controlD].contains(key) { break }
            do throws(DemoError) {
                try self.handle(key)
            } catch {
                self.show("Error: \(error)")
            }
        }
        self.traffic?.stop()
        Output.write("\n", to: STDOUT_FILENO)
    }

    /// Returns nil if no key is pressed within the refresh interval, and Ctrl-D if the terminal has closed.
    private func readKey() -> Character? {
        var input = pollfd(fd: STDIN_FILENO, events: Int16(POLLIN), revents: 0)
        guard poll(&input, 1, Self.refreshMilliseconds) > 0 else { return nil }
        var byte: UInt8 = 0
        guard read(STDIN_FILENO, &byte, 1) == 1 else { return Self.controlD }
        // A function key sends an escape sequence, whose digits must not kill nodes.
        if byte == 0x1B { tcflush(STDIN_FILENO, TCIFLUSH) }
        return Character(Unicode.Scalar(byte))
    }

    private func handle(_ key: Character) throws(DemoError) {
        if let node = self.cluster.nodes.first(where: { $0.name.last == key }) { return try self.toggle(node) }
        switch key {
        case "t": self.toggleTraffic()
        case "c": self.show("Web console: \(try self.cluster.loginLink())")
        default: self.showKeys()
        }
    }

    private func toggle(_ node: DemoNode) throws(DemoError) {
        guard node.process != nil else {
            try self.cluster.start(node)
            return self.show("Restarting \(node.name).")
        }
        node.kill()
        self.show("Killed \(node.name) with SIGKILL. Press \(node.name.dropFirst()) to restart it.")
    }

    private func toggleTraffic() {
        let traffic = self.traffic ?? SampleTraffic(servers: self.cluster.nodes.map { $0.address("mqtt") })
        self.traffic = traffic
        let isOn = traffic.toggle()
        self.show(isOn ? "Publishing to \(SampleTraffic.topic) at QoS 1, for a persistent session." : "Traffic paused.")
    }

    private func pollNodes() {
        for node in self.cluster.nodes {
            let wasReady = node.isReady
            if let status = node.poll() {
                self.show("\(node.name) exited with status \(status)." + (wasReady ? "" : "\n\(node.logTail)"))
            } else if node.isReady, !wasReady {
                self.show("\(node.name) is ready again, pid \(node.process?.id ?? 0).")
            }
        }
    }

    private func showKeys() {
        let digits = self.cluster.nodes.count == 1 ? "1" : "1-\(self.cluster.nodes.count)"
        self.show("Keys: t traffic on/off, \(digits) kill or restart a node, c new console link, q quit")
    }

    private func show(_ event: String) {
        Output.write("\(Self.eraseLine)\(event)\n", to: STDOUT_FILENO)
        self.shownStatus = ""
    }

    private func showStatus() {
        let nodes = self.cluster.nodes.map {
            "\($0.name) \($0.isReady ? "up" : $0.process == nil ? "down" : "starting")"
        }
        let status = "\(self.traffic?.summary ?? "no traffic") | \(nodes.joined(separator: ", "))"
        guard status != self.shownStatus else { return }
        self.shownStatus = status
        // Line wrapping is turned off meanwhile, because a wrapped line could not be erased.
        Output.write("\(Self.eraseLine)\u{1B}[?7l\(status)\u{1B}[?7h", to: STDOUT_FILENO)
    }
}
