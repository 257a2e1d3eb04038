import Dunlin
package import DunlinControl
import NIOCore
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

/// Finds the node of this host that a command is meant for.
package struct NodeFinder {
    private static let socketVariable: String = "DUNLIN_CONTROL_SOCKET"

    /// The value of `--node`: a node's name, one of its addresses with or without a port, or its socket's path. nil for
    /// the only node.
    let wanted: String?
    let environment: [String: String]
    let userID: UInt32

    /// - Parameter socket: the node's `control-socket` setting, if it is known.
    package init(wanted: String?, socket: String? = nil) {
        var environment: [String: String] = ProcessInfo.processInfo.environment
        if let socket { environment[Self.socketVariable] = socket }
        self.wanted = wanted
        self.environment = environment
        self.userID = geteuid()
    }

    private struct Found {
        let client: ControlClient
        let identity: IdentityRequest.Response
    }

    package func find() throws(ControlFailure) -> ControlClient {
        if let wanted, wanted.contains("/") { return ControlClient(path: wanted) }
        let paths = self.sockets
        if self.wanted == nil, paths.count == 1 { return ControlClient(path: paths[0]) }
        var found: [Found] = []
        var failures: [String] = []
        for path in paths {
            let client = ControlClient(path: path)
            do throws(ControlFailure) {
                found.append(Found(client: client, identity: try client.send(IdentityRequest(), within: .seconds(3))))
            } catch {
                failures.append("\(error)")
            }
        }
        return try self.choose(found, failures)
    }

    private func choose(_ found: [Found], _ failures: [String]) throws(ControlFailure) -> ControlClient {
        let matches = self.wanted.map { wanted in found.filter { $0.identity.matches(by: wanted) } } ?? found
        if matches.count == 1 { return matches[0].client }
        let list = found.map { "  \($0.identity.line)\n" }.joined() + failures.map { "  \($0)\n" }.joined()
        if matches.count > 1 {
            let what = self.wanted.map { "match '\($0)'" } ?? "are running on this host"
            throw ControlFailure("several nodes \(what); choose one with --node NAME:\n\(list)", isPermanent: true)
        }
        if let wanted = self.wanted, !found.isEmpty || !failures.isEmpty {
            throw ControlFailure(
                "no node on this host matches '\(wanted)'; admin commands can reach only these local nodes:\n\(list)"
            )
        }
        throw ControlFailure(
            """
            no running node found for this user; looked for a control socket in \
            \(self.folders.map(\.path).joined(separator: " or ")); \
            \(self.userID == 0 ? "" : "use sudo if the node is a service, ")start a node, or pass its socket path with --node
            \(list)
            """
        )
    }

    /// The folders in which a node of this user would have its socket.
    private var folders: [ControlDirectory] {
        switch self.environment[Self.socketVariable].flatMap(ControlSocket.init(argument:)) {
        case .folder(let path): [ControlDirectory(path: path)]
        case .path, .off, nil: ControlDirectory.standard(environment: self.environment, userID: self.userID)
        }
    }

    /// The sockets on which a node may be listening.
    private var sockets: [String] {
        let variable = self.environment[Self.socketVariable]
        if case .path(let path)? = variable.flatMap(ControlSocket.init(argument:)) { return [path] }
        return self.folders.filter { $0.isTrusted(by: self.userID) }.flatMap(\.sockets).filter { path in
            // Keep the socket if switching users fails. The request then fails in the same way, and reports the error.
            switch try? PathAccess(to: path).perform({ LocalSocket.occupant(of: path) }) {
            case .live?, .unknown?, nil: true
            case .nobody?, .dead?: false
            }
        }
    }
}

extension IdentityRequest.Response {
    /// Whether `wanted` is the node's name or one of its addresses.
    func matches(by wanted: String) -> Bool {
        if wanted == self.name { return true }
        guard let address = HostPort(argument: wanted) else { return false }
        return self.addresses.values.contains { text in
            guard let own = HostPort(argument: text) else { return false }
            // A node that listens on all addresses is recognised by the port alone.
            let isEverywhere = ["::", "0.0.0.0"].contains(own.host) && address.port != nil
            return (own.host == address.host || isEverywhere) && (address.port == nil || address.port == own.port)
        }
    }

    fileprivate var line: String {
        let addresses = self.addresses.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }
        return ([self.name] + addresses).joined(separator: " ").escaped
    }
}
