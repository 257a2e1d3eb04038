import Cluster
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import DunlinConsole
import DunlinControl
import Gossip
import Logging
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

/// The control socket and its request handlers.
extension NodeProcess {
    /// The configured location of the control socket for a user's node; nil if the socket is off.
    func controlPlace(userID: UInt32 = geteuid()) -> ControlServer.Place? {
        switch self.options.control.controlSocket {
        case .off: return nil
        case .path(let path): return .path(path)
        case .folder(let path): return .folder(ControlDirectory(path: path))
        case nil:
            let environment = ProcessInfo.processInfo.environment
            return .folders(ControlDirectory.standard(environment: environment, userID: userID))
        }
    }

    /// - Returns: nil if the socket is off, or if none of the default folders is usable. The broker can serve its
    ///   clients without it.
    func startControl(_ node: ClusterNode, _ console: Console?, _ reloader: NodeReloader) async throws -> ControlServer?
    {
        guard let place = self.controlPlace() else { return nil }
        let status = node.statusCollector
        let addresses = status.identity.addresses.filter { !$0.value.hasPrefix("/") }
        // Gossip's address is unique on this host, even if several nodes listen on all addresses.
        let name = addresses["gossip"] ?? addresses["mqtt"] ?? addresses.values.min() ?? "node-\(getpid())"
        do {
            var router = self.makeRouter(node, console)
            router.add(ReloadRequest.self) { _ in await reloader.reload(cause: "a reload command") }
            let server = try await ControlServer.start(at: place, name: name, router: router)
            self.logger.info("control socket listening at \(server.path)")
            return server
        } catch let failure as ControlFailure {
            guard self.options.control.controlSocket == nil else {
                throw NodeError.noControlSocket(reason: failure.description)
            }
            self.logger.warning(
                "cannot open the control socket: \(failure); admin commands will not find this node; set another path with --control-socket"
            )
            return nil
        }
    }

    private func makeRouter(_ node: ClusterNode, _ console: Console?) -> ControlRouter {
        let name = node.name
        var router = node.router
        let data = DataRequest.Response(node: name, data: self.options.storage.directory)
        router.add(DataRequest.self) { _ in data }
        let importer = ImportReceiver(node.statusCollector)
        router.add(ImportRequest.self) { try await importer.respond($0) }
        router.add(RetainedRequest.self) { [broker = node.broker] in try await $0.respond(by: broker) }
        router.add(ClusterTraceRequest.self) { [status = node.statusCollector] in try await $0.respond(on: status) }
        let hasSecret: Bool = self.options.cluster.clusterSecret != nil
        router.add(KeyRequest.self) { [gossip = node.gossip] request in
            guard let gossip else { throw ControlFailure.isAlone }
            if hasSecret, request.action != .list {
                throw ControlFailure("nothing was changed: \(ClusterSecret.keyChangeRefusal)")
            }
            return try await KeyRequestHandler(node: name, gossip: gossip).respond(request)
        }
        router.add(TokenRequest.self) { request in
            guard let console, let address = HostPortText.of(console.address) else {
                throw ControlFailure("the HTTP API is disabled on this node; enable it with --console-port")
            }
            let (token, seconds) = await console.makeToken(issuer: request.author)
            return TokenRequest.Response(node: name, address: address, token: token, seconds: seconds)
        }
        router.add(ConsoleLinkRequest.self) { _ in
            guard let (address, seconds) = console?.makeLink() else {
                throw ControlFailure("the web console is disabled on this node; enable it with --console-port")
            }
            return ConsoleLinkRequest.Response(node: name, address: address, seconds: seconds)
        }
        return router
    }
}
