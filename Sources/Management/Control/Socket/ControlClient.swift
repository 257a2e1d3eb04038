import DunlinFiles
package import NIOCore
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

/// Sends requests to a node's control socket.
package struct ControlClient {
    /// The path of the node's socket.
    package let path: String
    /// Whether requests fail unless the node runs as root.
    private let requiresRoot: Bool

    package init(path: String, requiresRoot: Bool = false) {
        self.path = path
        self.requiresRoot = requiresRoot
    }

    package func send<Request: ControlRequest>(
        _ request: Request,
        within timeout: TimeAmount = .seconds(10)
    ) throws(ControlFailure) -> Request.Response {
        let line = try self.exchange(request, timeout)
        let response: ControlMessage.Response<Request.Response>
        do {
            response = try JSONDecoder().decode(ControlMessage.Response<Request.Response>.self, from: Data(line))
        } catch {
            throw ControlFailure(
                """
                cannot parse the response from the node at \(self.path); check that it runs the same version as this \
                command
                """
            )
        }
        if let body = response.body { return body }
        let lines = (response.error ?? "the node sent an empty response").split(separator: "\n")
        throw ControlFailure(lines.map { String($0).escaped }.joined(separator: "\n"))
    }

    private func exchange(_ request: some ControlRequest, _ timeout: TimeAmount) throws(ControlFailure) -> [UInt8] {
        let line: [UInt8]?
        do {
            let message = ControlMessage.Request(command: type(of: request).command, body: request)
            let encoded: [UInt8] = try ControlMessage.encode(message)
            // The node closes the connection on an oversized request, which the user would mistake for a permission
            // error.
            guard encoded.count <= ControlMessage.requestBytesMax else {
                throw ControlFailure("it is larger than \(ControlMessage.requestBytesMax) bytes")
            }
            let socket = try PathAccess.reach(socket: self.path) { (path: String) throws -> LocalSocket in
                try LocalSocket(connectingTo: path, within: timeout)
            }
            if self.requiresRoot, !socket.isPeerRoot { throw SocketError(EPERM) }
            try socket.write(encoded)
            line = try socket.readLine(bytesMax: ControlMessage.responseBytesMax)
        } catch let error as SocketError {
            throw self.failure(error, timeout)
        } catch let error as TextFile.Failure {
            throw ControlFailure("cannot contact the node at \(self.path): \(error)", isPermanent: true)
        } catch {
            throw ControlFailure("cannot encode the request: \(plainDescription(of: error))")
        }
        guard let line else {
            throw ControlFailure(
                "the node at \(self.path) closed the connection; it has exited or is handling too many requests"
            )
        }
        return line
    }

    private func failure(_ error: SocketError, _ timeout: TimeAmount) -> ControlFailure {
        if error.isTimeout {
            return ControlFailure(
                "the node at \(self.path) did not respond within \(timeout.nanoseconds / 1_000_000_000) s"
            )
        }
        switch error.number {
        case ENOENT, ECONNREFUSED: return ControlFailure("no node is running at \(self.path)")
        case EACCES, EPERM, EPIPE, ECONNRESET:
            return ControlFailure(
                "permission denied for the node at \(self.path); run this command as the node's user or as root",
                isPermanent: error.number == EACCES
            )
        default: return ControlFailure("cannot contact the node at \(self.path): \(error)")
        }
    }
}
