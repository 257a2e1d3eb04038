import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Dispatches control requests to their handlers. All handlers are added before the control socket opens.
package struct ControlRouter: Sendable {
    private typealias Responder = @Sendable (_ line: Data) async throws -> [UInt8]

    private var responders: [String: Responder] = [:]
    /// Appears in the errors for unsupported commands and protocol versions.
    private let release: String

    package init(release: String) {
        self.release = release
    }

    /// Adds the handler for a request type. The client sees the handler's errors, so they must not contain secrets.
    package mutating func add<Request: ControlRequest>(
        _ request: Request.Type = Request.self,
        _ handler: @escaping @Sendable (Request) async throws -> Request.Response
    ) {
        self.responders[Request.command] = { line in
            let request: ControlMessage.Request<Request>
            do {
                request = try JSONDecoder().decode(ControlMessage.Request<Request>.self, from: line)
            } catch {
                throw ControlFailure("invalid fields in the '\(Request.command)' request")
            }
            return try ControlMessage.encode(ControlMessage.Response(body: try await handler(request.body)))
        }
    }

    /// - Parameter bytesMax: a longer response is replaced by an error.
    /// - Returns: the line to send back, which holds either the response or an error.
    package func respond(_ line: [UInt8], bytesMax: Int = ControlMessage.responseBytesMax) async -> [UInt8] {
        do {
            let response = try await self.dispatch(Data(line))
            guard response.count <= bytesMax else { throw ControlFailure("the response exceeds \(bytesMax) bytes") }
            return response
        } catch {
            let failure = ControlMessage.Response<[String: String]>(error: plainDescription(of: error))
            // Encoding an error string cannot fail. An empty response would look like a closed socket.
            return (try? ControlMessage.encode(failure)) ?? []
        }
    }

    private func dispatch(_ line: Data) async throws -> [UInt8] {
        guard let head = try? JSONDecoder().decode(ControlMessage.Head.self, from: line) else {
            throw ControlFailure("the request must be one line of JSON with 'version' and 'command' fields")
        }
        guard head.version == ControlMessage.version else {
            throw ControlFailure(
                """
                the node (\(self.release)) uses control protocol version \(ControlMessage.version), but the request \
                uses version \(head.version); use the same binary as the node
                """
            )
        }
        guard let responder = self.responders[head.command] else {
            let name = String(head.command.prefix(64)).escaped
            throw ControlFailure("the node (\(self.release)) does not support the command '\(name)'")
        }
        return try await responder(line)
    }
}
