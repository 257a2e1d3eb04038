import Dunlin
import DunlinConsole

/// Reports all ports that are in use at once, so that a second node on a host does not fail once for each of them.
extension NodeProcess {
    /// If `error` is a failure to listen, tries all of the node's ports. The node must not have any of them open.
    ///
    /// - Parameter ports: ports that will be free by the start.
    /// - Returns: an error that lists the ports in use with their settings, or `error` if there are none.
    func listingPortsInUse(after error: any Error, skipping ports: Set<Int> = []) async -> any Error {
        guard Self.isListenFailure(error) else { return error }
        var taken = await ClusterNode.portsInUse(self.configuration)
        if self.options.needsConsole, let console = self.options.consoleConfiguration,
            await ListenFailure.reason(host: console.host, port: console.port) == ListenFailure.inUse
        {
            taken.append(ClusterNode.ListeningPort(name: "console", host: console.host, port: console.port))
        }
        let entries = taken.filter { !ports.contains($0.port) }.map { port in
            let listed = self.options.enabledListeners.first { $0.name == port.name && $0.listed != nil }
            let host = port.host.contains(":") ? "[\(port.host)]" : port.host
            return "\(host):\(port.port) (\(listed?.title(of: "port") ?? "--\(port.name)-port"))"
        }
        return entries.isEmpty ? error : NodeError.portsInUse(entries)
    }

    private static func isListenFailure(_ error: any Error) -> Bool {
        if case .cannotListen? = error as? BrokerError { return true }
        if case .noConsolePort? = error as? NodeError { return true }
        return (error as? ClusterNodeError)?.code == .cannotListen
    }
}
