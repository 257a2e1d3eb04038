#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The protocol of a node's control socket: the client writes one line of JSON, the node responds with one line and
/// closes.
///
/// ```
/// {"version":1,"command":"members","body":{}}
/// {"version":1,"body":{"node":"n1", …}}   or   {"version":1,"error":"why not"}
/// ```
///
/// To add a command, define a `ControlRequest` and add its handler to the node's `ControlRouter`. Unknown fields are
/// ignored, so fields may be added. A change of meaning needs a new version.
package enum ControlMessage {
    package static let version = 1
    /// The size limit of a request, which is enough for the largest role.
    package static let requestBytesMax = 1024 * 1024
    /// The size limit of a response, which is enough for 4,096 members with all their tags.
    package static let responseBytesMax = 16 * 1024 * 1024
    /// The size limit of a response to a peer. It is lower, because the response shares the link with messages.
    package static let peerResponseBytesMax = 1024 * 1024

    package static let lineEnd = UInt8(ascii: "\n")

    /// The fields that every request has.
    package struct Head: Codable {
        package var version: Int
        package var command: String
    }

    package struct Request<Body: Codable>: Codable {
        package var version = ControlMessage.version
        package var command: String
        package var body: Body

        package init(command: String, body: Body) {
            self.command = command
            self.body = body
        }
    }

    /// Has either a body or an error.
    package struct Response<Body: Codable>: Codable {
        package var version = ControlMessage.version
        package var body: Body?
        package var error: String?
    }

    /// - Returns: the line, with its line end.
    package static func encode(_ message: some Encodable) throws -> [UInt8] {
        let encoder: JSONEncoder = JSONEncoder()
        // Escaped slashes could push a page of base64 over the size limit.
        encoder.outputFormatting = .withoutEscapingSlashes
        // Without `prettyPrinted`, the JSON contains no newline, so the appended one ends the message.
        return Array(try encoder.encode(message)) + [Self.lineEnd]
    }
}

/// A request to a running node.
package protocol ControlRequest: Codable, Sendable {
    associatedtype Response: Codable, Sendable

    /// The command's name on the socket.
    static var command: String { get }
}

extension ControlRequest {
    /// The request as a `ControlRouter` reads it.
    package func encodedLine() -> [UInt8] {
        // Requests consist of strings and finite numbers, which can always be encoded.
        (try? ControlMessage.encode(ControlMessage.Request(command: Self.command, body: self))) ?? []
    }

    /// Whether an error from a node says that the node does not know this command. The protocol has no error codes, so
    /// this method matches the wording that all releases share.
    package static func isUnsupported(error: String?) -> Bool {
        error?.hasSuffix("the command '\(Self.command)'") == true
    }
}

/// Why a request failed. The client shows this text unchanged.
package struct ControlFailure: Error, CustomStringConvertible {
    package var description: String
    /// Whether the user must change the command, so that waiting and repeating it would be useless.
    package var isPermanent: Bool

    package init(_ description: String, isPermanent: Bool = false) {
        self.description = description
        self.isPermanent = isPermanent
    }
}
