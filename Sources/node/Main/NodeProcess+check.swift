import Dunlin
import DunlinAdminCommands
import DunlinConsole
import DunlinControl
import Logging
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Checks everything that startup reads or needs from the host. A running node with the same settings does not fail the
/// check, because it would exit before a restart.
extension NodeProcess {
    /// Checks files, the data directory and the control socket. Changes nothing.
    ///
    /// - Throws: the error with which startup would fail.
    func check() async throws {
        try self.logFile?.check()
        _ = try self.makeConsole()
        try self.settings.bridges.checkFiles(on: self.configuration.name)
        var configuration: ClusterNodeConfiguration = try self.configurationWithHTTPAccess()
        // The broker creates only the last level of a directory's path, and would report the others as missing.
        if try self.defaultData?.check() == false { configuration.broker.storage = .custom(MemoryStorage()) }
        do {
            try await ClusterNode.check(configuration)
        } catch {
            throw self.defaultData?.explained(error) ?? error
        }
        guard self.options.control.controlSocket != nil, let place = self.controlPlace() else { return }
        do throws(ControlFailure) {
            try ControlServer.check(place) { self.predecessor(at: $0) != nil }
        } catch {
            throw NodeError.noControlSocket(reason: error.description)
        }
    }

    /// Checks addresses and ports by opening each for a moment.
    ///
    /// - Parameter gainPrivileges: called once no more files need to be read.
    /// - Throws: the error with which startup would fail.
    func checkListeners(gainPrivileges: () throws -> Void) async throws {
        let console = self.options.needsConsole ? try self.makeConsole() : nil
        try gainPrivileges()
        do {
            try await self.checkListeners(console, skipping: [])
        } catch {
            guard let predecessor = self.predecessor else { throw error }
            let ports = predecessor.addresses.values.compactMap { HostPort(argument: $0)?.port }
            try await self.checkListeners(console, skipping: Set(ports), sockets: Set(predecessor.addresses.values))
            self.logger.notice(
                "node \(predecessor.name) is using these ports; restart it to apply the settings"
            )
        }
    }

    private func checkListeners(_ console: Console?, skipping ports: Set<Int>, sockets: Set<String> = []) async throws {
        do {
            try await self.checkPort(of: console, skipping: ports)
            try await ClusterNode.checkListeners(self.configuration, skipping: ports, sockets: sockets)
        } catch {
            throw await self.listingPortsInUse(after: error, skipping: ports)
        }
    }

    private func checkPort(of console: Console?, skipping ports: Set<Int>) async throws {
        guard let console else { return }
        do {
            try await console.checkPort(skipping: ports)
        } catch {
            throw NodeError.noConsolePort(reason: "\(error)")
        }
    }

    /// The running node that a node with these settings would replace, if it responds.
    private var predecessor: IdentityRequest.Response? {
        // The real user ID is still that of the node's user, even after root privileges have been restored.
        let paths: [String] =
            switch self.controlPlace(userID: getuid()) {
            case .path(let path): [path]
            case .folder(let folder): folder.sockets
            case .folders(let folders): folders.filter { $0.isTrusted(by: getuid()) }.flatMap(\.sockets)
            case nil: []
            }
        return paths.lazy.compactMap(self.predecessor(at:)).first
    }

    private func predecessor(at path: String) -> IdentityRequest.Response? {
        // This throws if there is no node or it does not respond. The port then counts as used by another program.
        guard let node = try? ControlClient(path: path).send(IdentityRequest(), within: .seconds(3)) else { return nil }
        let isNameGiven = self.configuration.name != nil
        let name = self.configuration.name ?? ClusterNode.defaultName(bind: self.configuration.bindHost)
        return node.precedes(name: name, isNameGiven: isNameGiven, data: self.configuration.dataDirectory) ? node : nil
    }
}
